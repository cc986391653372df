#include "operate/alert/posts.hpp"

#include <algorithm>
#include <stdexcept>

namespace outbox::alert {

namespace {

constexpr std::size_t longest_answer = 4096;

std::size_t keep_beginning(const char* data, std::size_t, std::size_t size, void* to) {
  auto* text = static_cast<std::string*>(to);
  text->append(data, std::min(size, longest_answer - text->size()));
  return size;
}

}  // namespace

Posts::Posts() {
  if (!all_) throw std::runtime_error("libcurl cannot start");
}

Posts::~Posts() {
  for (const Post& post : posts_) curl_multi_remove_handle(all_.get(), post.handle.get());
}

void Posts::start(std::string webhook, const char* url, std::string_view body, const char* header) {
  Post& post = posts_.emplace_back();
  post.answer.webhook = std::move(webhook);
  post.answer.text.reserve(longest_answer);  // nothing is thrown through libcurl
  post.headers.reset(curl_slist_append(nullptr, "Content-Type: application/json; charset=utf-8"));
  post.handle = net::make_request(url);
  CURL* handle = post.handle.get();
  if (!handle || !post.headers || (header && !curl_slist_append(post.headers.get(), header))) throw std::bad_alloc();
  curl_easy_setopt(handle, CURLOPT_HTTPHEADER, post.headers.get());
  curl_easy_setopt(handle, CURLOPT_POSTFIELDSIZE, static_cast<long>(body.size()));
  curl_easy_setopt(handle, CURLOPT_COPYPOSTFIELDS, body.data());
  curl_easy_setopt(handle, CURLOPT_WRITEFUNCTION, keep_beginning);
  curl_easy_setopt(handle, CURLOPT_WRITEDATA, &post.answer.text);
  if (curl_multi_add_handle(all_.get(), handle) != CURLM_OK) throw std::bad_alloc();
}

std::vector<Answer> Posts::poll() {
  int count = 0;
  const CURLMcode result = net::advance(all_.get(), &count);
  if (result != CURLM_OK) throw std::runtime_error(curl_multi_strerror(result));

  std::vector<Answer> answers;
  while (const CURLMsg* ended = curl_multi_info_read(all_.get(), &count)) {
    const auto post = std::ranges::find(posts_, ended->easy_handle, [](const Post& one) { return one.handle.get(); });
    if (ended->data.result != CURLE_OK) post->answer.error = curl_easy_strerror(ended->data.result);
    curl_easy_getinfo(post->handle.get(), CURLINFO_RESPONSE_CODE, &post->answer.status);
    curl_multi_remove_handle(all_.get(), post->handle.get());
    answers.push_back(std::move(post->answer));
    posts_.erase(post);
  }
  return answers;
}

}  // namespace outbox::alert
