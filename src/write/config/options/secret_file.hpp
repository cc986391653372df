// Options like "sasl.password.file": the path of a file whose content is the value of the option without ".file".
#pragma once

#include <string>
#include <vector>

#include "base/kafka/client.hpp"

namespace outbox::config {

// Replaces each such property by the secret itself, which also takes the place of one that was given as text. Returns why a file
// cannot be used, or an empty text. The reason names the path and never the content.
std::string read_secret_files(std::vector<kafka::Property>& properties);

}  // namespace outbox::config
