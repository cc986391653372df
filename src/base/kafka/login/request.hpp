// One HTTP request for a token or for keys, on a thread that may wait.
#pragma once

#include "base/kafka/login/login.hpp"
#include "base/net/http.hpp"

namespace outbox::kafka {

using net::HttpRequest;

// Returns the body of an answer with the status 200. Throws LoginFailure with the words of any other, and after ten seconds.
// The certificates that are trusted come from the options https.ca.location and https.ca.pem, else from the system.
std::string send_request(HttpRequest request, const Login& login, const std::atomic<bool>& stopped);

}  // namespace outbox::kafka
