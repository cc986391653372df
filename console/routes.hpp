// Which path is answered with which file or statement, from which database, and as which role.
#pragma once

#include <httplib.h>

#include "logins.hpp"
#include "options.hpp"

namespace outbox::console {

// All of it must outlive the server.
struct Console {
  const Options& options;
  Databases& databases;
  Logins* logins;  // nullptr without --login
};

void add_routes(httplib::Server& server, const Console& console);

}  // namespace outbox::console
