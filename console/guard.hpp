// Keeps other web sites out. Any page in the operator's browser can send requests to the console.
#pragma once

#include <httplib.h>

#include "options.hpp"

namespace outbox::console {

void guard(httplib::Server& server, const Options& options);

}  // namespace outbox::console
