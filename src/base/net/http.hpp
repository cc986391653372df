// One HTTP request for a token, for keys or for a schema, on a thread that may wait. It follows no redirect, since that would take secrets elsewhere.
#pragma once

#include <atomic>
#include <stdexcept>
#include <string>
#include <vector>

namespace outbox::net {

// An empty member is not used. Without a CA, those of the system are trusted.
struct HttpTls {
  std::string ca_location{};  // a file or a folder
  std::string ca_pem{};
  std::string certificate_pem{};  // with `key_pem`, the client's own
  std::string key_pem{};
};

struct HttpRequest {
  const char* whom;  // for operators: "the token endpoint"
  std::string url;
  const char* method = "GET";
  std::vector<std::string> headers{};
  std::string form{};
  std::string user{};  // with `password`, for HTTP Basic
  std::string password{};
  bool is_local = false;  // no proxy is to be used, as for the addresses of a machine's own metadata
  std::size_t largest_answer_kb = 256;
  HttpTls tls{};
};

// There is no answer. what() is a sentence that begins with HttpRequest::whom, or names it.
struct HttpFailure : std::runtime_error {
  using std::runtime_error::runtime_error;
};

struct HttpAnswer {
  long status = 0;
  std::string body;
};

// Returns an answer of any status. Throws HttpFailure if there is none, after ten seconds at the latest.
HttpAnswer answer_to(const HttpRequest& request, const std::atomic<bool>& stopped);

}  // namespace outbox::net
