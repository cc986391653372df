// Which path is answered with which file or statement, from which database, and as which role.
#pragma once

#include <httplib.h>

#include <vector>

#include "logins.hpp"
#include "options.hpp"

namespace outbox::console {

// All of it must outlive the server.
struct Console {
  const Options& options;
  Databases& databases;
  std::vector<Logins*> logins;  // by the number of the database; nullptr if that needs no login
};

void add_routes(httplib::Server& server, const Console& console);

}  // namespace outbox::console
