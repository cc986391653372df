// Where the password or the token for a Schema Registry comes from. The names of the options are those of Confluent's clients.
#pragma once

#include <atomic>
#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"

namespace outbox::schema {

// The last value of that name; empty if there is none.
std::string registry_option(const std::vector<kafka::Property>& options, std::string_view name);

// Adds "basic.auth.user.info" or "bearer.auth.token" from the source that the options name, unless they have one of the two.
// It may wait for a token endpoint. Throws kafka::LoginFailure.
std::vector<kafka::Property> with_registry_login(std::vector<kafka::Property> options,
                                                 const std::atomic<bool>& stopped);

// The registry has refused a request. A new token is fetched soon, since somebody may be correcting its claims.
void note_refused_token();

}  // namespace outbox::schema
