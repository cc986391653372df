// HTTP requests that are on their way at the same time, so that a receiver that hangs delays no other. No server header.
// Owner: the webhook process.
#pragma once

#include <list>
#include <string>
#include <string_view>
#include <vector>

#include "base/net/curl.hpp"

namespace outbox::alert {

struct Answer {
  std::string webhook;
  const char* error = nullptr;  // why there is no answer; it names nothing of the URL
  long status = 0;
  std::string text{};  // its beginning
};

class Posts {
 public:
  Posts();
  ~Posts();
  Posts(const Posts&) = delete;
  Posts& operator=(const Posts&) = delete;

  // `header`: one more, or nullptr. All is copied.
  void start(std::string webhook, const char* url, std::string_view body, const char* header);
  // Does what can be done without waiting, and returns the requests that have ended.
  std::vector<Answer> poll();

 private:
  struct Post {
    Answer answer;
    net::CurlHeaders headers;
    net::CurlHandle handle;
  };

  net::CurlMulti all_ = net::make_multi();
  std::list<Post> posts_;
};

}  // namespace outbox::alert
