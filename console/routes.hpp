// Which path is answered with which file or statement.
#pragma once

#include <httplib.h>

#include <string>

#include "session.hpp"

namespace outbox::console {

// A connection for each kind of work, so that a slow search or a locked dead letter delays neither /metrics nor the curves.
struct Sessions {
  static constexpr int count = 4;

  explicit Sessions(const std::string& conninfo)
      : metrics(conninfo), page(conninfo), search(conninfo), changes(conninfo) {}

  Session metrics;
  Session page;
  Session search;
  Session changes;
};

// The sessions must outlive the server.
void add_routes(httplib::Server& server, Sessions& sessions);

}  // namespace outbox::console
