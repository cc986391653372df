// Which path is answered with which file or statement, and from which database.
#pragma once

#include <httplib.h>

#include <deque>
#include <string>

#include "history.hpp"
#include "session.hpp"

namespace outbox::console {

// A connection for each kind of work, so that a slow search or a locked dead letter delays neither /metrics nor the curves.
struct Database {
  static constexpr int sessions = 5;

  explicit Database(const std::string& conninfo)
      : label(label_of(conninfo)),
        metrics(conninfo),
        page(conninfo),
        search(conninfo),
        changes(conninfo),
        repairs(conninfo, Session::Transactions::autocommit),
        history(metrics, label) {}

  std::string label;
  Session metrics;
  Session page;
  Session search;
  Session changes;
  Session repairs;
  History history;
};

// In the order of the command line. A deque never moves its elements, to which threads refer.
using Databases = std::deque<Database>;

// The databases must outlive the server.
void add_routes(httplib::Server& server, Databases& databases);

}  // namespace outbox::console
