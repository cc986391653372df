// How credentials and the token of a login travel in HTTP.
#pragma once

#include <httplib.h>

#include "database.hpp"
#include "options.hpp"
#include "session.hpp"

namespace outbox::console {

// The role, the separator, and the password. Both are empty if the separator is missing.
Credentials split_credentials(const std::string& text, char separator);
Credentials basic_credentials(const httplib::Request& request);

// Empty if the request has none for this database.
std::string token_in(const Options& options, const Database& database, const httplib::Request& request);
// An empty token removes the cookie.
void set_token(const Options& options, const Database& database, const httplib::Request& request,
               httplib::Response& response, const std::string& token);

}  // namespace outbox::console
