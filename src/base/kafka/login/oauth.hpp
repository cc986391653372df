// Tokens from an OAuth server, by the client credentials grant (RFC 6749, 4.4), and from a file. Both throw LoginFailure.
#pragma once

#include <atomic>
#include <string>

#include "base/kafka/login/login.hpp"

namespace outbox::kafka {

Token fetch_oauth_token(const Login& login, const std::atomic<bool>& stopped);
Token read_token_file(const std::string& path);

}  // namespace outbox::kafka
