// Keeps other web sites out. The console has no login, and any page in the operator's browser can send requests to 127.0.0.1.
#pragma once

#include <httplib.h>

namespace outbox::console {

void guard(httplib::Server& server);

}  // namespace outbox::console
