// Which librdkafka properties an operator may set, where, and who. Used when CREATE SERVER and CREATE USER MAPPING are
// checked and when the producer is configured.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace outbox::kafka {

enum class OptionOf : std::uint8_t { server, user_mapping };

struct Verdict {
  enum class Kind : std::uint8_t {
    ok,
    unknown,         // this librdkafka does not know the name, or would crash: a warning, as dumps restore anywhere
    bad_value,       // librdkafka refuses the value
    secret,          // a secret where everyone can read it
    guarantee,       // would break a guarantee of ours
    superuser_only,  // reads files or runs code: needs a superuser
    wrong_place      // not for a user mapping (bootstrap.servers there would redirect somebody's secrets)
  };
  Kind kind = Kind::ok;
  std::string message;  // one sentence, lower case start, name in quotes, never a value that may be secret
  std::string hint;
};

// For a property as librdkafka is to get it; typed.hpp makes one of what people write.
// `superuser`: the one who sets it (or the owner) is a superuser.
Verdict check_option(std::string_view name, std::string_view value, OptionOf place, bool superuser);

bool is_secret(std::string_view name);

// It is no secret, but belongs to a user as one does, and so may stand in a user mapping.
bool is_credential(std::string_view name);

// "sasl.password" for "sasl.password.file", and so on. Empty for any other name, also for librdkafka's own that end in ".file".
std::string_view secret_in_file(std::string_view name);

// outbox or this librdkafka has a meaning for the name, spelled just so.
bool knows_option(std::string_view name);

// The option is for the registry, and librdkafka does not get it.
bool is_registry_option(std::string_view name);

bool takes_number(std::string_view name);

// The value is the path of a file that librdkafka reads when it starts: a certificate, a key.
bool names_file(std::string_view name);

}  // namespace outbox::kafka
