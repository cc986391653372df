// libcurl as all of our requests use it.
#pragma once

#include <curl/curl.h>

#include <memory>

#include "base/net/handles.hpp"

namespace outbox::net {

using CurlHandle = std::unique_ptr<CURL, Deleter<curl_easy_cleanup>>;
using CurlMulti = std::unique_ptr<CURLM, Deleter<curl_multi_cleanup>>;
using CurlHeaders = std::unique_ptr<curl_slist, Deleter<curl_slist_free_all>>;

// These two return null without memory, or if libcurl cannot start. A request ends after ten seconds at the latest.
CurlHandle make_request(const char* url);
CurlMulti make_multi();

// curl_multi_perform(), which starts threads to look up names, and so runs with all signals blocked.
CURLMcode advance(CURLM* multi, int* running);

}  // namespace outbox::net
