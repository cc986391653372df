// Makes and compares the secrets that let a browser in: the token of a login, and the secret of the console's link.
#pragma once

#include <string>

namespace outbox::console {

// Random hexadecimal digits, each of which has 4 bits. Throws DatabaseError.
std::string new_secret(size_t digits);

// The time that this takes does not show how much of a guess is right.
bool is_same_secret(const std::string& one, const std::string& other);

}  // namespace outbox::console
