#include "base/net/curl.hpp"

namespace outbox::net {

namespace {

bool start_curl() {
  static const CURLcode once = curl_global_init(CURL_GLOBAL_DEFAULT);
  return once == CURLE_OK;
}

}  // namespace

CurlHandle make_request(const char* url) {
  constexpr long timeout_s = 10;
  CurlHandle handle(start_curl() ? curl_easy_init() : nullptr);
  if (!handle) return handle;
  curl_easy_setopt(handle.get(), CURLOPT_URL, url);
  curl_easy_setopt(handle.get(), CURLOPT_USERAGENT, "outbox");
  curl_easy_setopt(handle.get(), CURLOPT_TIMEOUT, timeout_s);
  curl_easy_setopt(handle.get(), CURLOPT_NOSIGNAL, 1L);
#if CURL_AT_LEAST_VERSION(7, 87, 0)
  // Without this, the end of a request waits for a name server that does not answer.
  curl_easy_setopt(handle.get(), CURLOPT_QUICK_EXIT, 1L);
#endif
  return handle;
}

CurlMulti make_multi() { return CurlMulti(start_curl() ? curl_multi_init() : nullptr); }

CURLMcode advance(CURLM* multi, int* running) {
  const SignalsBlocked no_signals;
  return curl_multi_perform(multi, running);
}

}  // namespace outbox::net
