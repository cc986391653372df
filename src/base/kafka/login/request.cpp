#include "base/kafka/login/request.hpp"

#include <algorithm>

#include "base/kafka/login/text.hpp"

namespace outbox::kafka {

namespace {

// OAuth and AWS say in known members what is wrong. Of other answers the beginning is shown.
std::string words_of(const std::string& body) {
  constexpr std::size_t longest = 200;
  std::string words;
  const auto add = [&words](const std::string& more) { words += (words.empty() || more.empty() ? "" : ": ") + more; };
  if (auto members = json_members(body))
    for (const char* name : {"error", "error_description", "code", "Code", "message", "Message"}) add((*members)[name]);
  for (const char* name : {"Code", "Message"}) add(xml_text(body, name));
  if (words.empty()) words = body;
  // A secret that an answer repeats must still be whole when it is masked, so the text is cut only at a space.
  if (words.size() > longest) words.resize(words.find_last_of(" \n", longest) + 1);
  std::ranges::replace_if(
      words, [](char c) { return c < ' ' || c > '~'; }, ' ');
  return words;
}

net::HttpAnswer any_answer_to(const HttpRequest& request, const std::atomic<bool>& stopped) {
  try {
    return net::answer_to(request, stopped);
  } catch (const net::HttpFailure& failure) {
    throw LoginFailure(failure.what());
  }
}

}  // namespace

std::string send_request(HttpRequest request, const Login& login, const std::atomic<bool>& stopped) {
  request.tls = {.ca_location = login.option("https.ca.location"), .ca_pem = login.option("https.ca.pem")};
  const auto [status, body] = any_answer_to(request, stopped);
  if (status == 200) return body;
  // An answer that reports success may have a token in it.
  const std::string words = status >= 300 ? words_of(body) : "";
  throw LoginFailure(std::string(request.whom) + " has answered with status " + std::to_string(status) +
                     (words.empty() ? "" : ": " + words));
}

}  // namespace outbox::kafka
