// Keeps other web sites and the machine's other users out. Any page in the operator's browser can send requests to the
// console, and any user of the machine can connect to 127.0.0.1.
#pragma once

#include <httplib.h>

#include <optional>
#include <string>

#include "options.hpp"

namespace outbox::console {

// Each request to the API must have `secret`. A console with --login has none.
void guard(httplib::Server& server, const Options& options, const std::optional<std::string>& secret);

}  // namespace outbox::console
