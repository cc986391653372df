// ALTER EXTENSION outbox UPDATE: the worker runs it by itself after a new library was installed, and whoever runs it, what is
// new is granted to those who are producers, subscribers and operators.
#pragma once

#include <chrono>
#include <string>

#include "pg/sql.hpp"
#include "process/retry.hpp"

namespace outbox::process {

// Brings the extension of one database up to the version of the library. C++ code. Owner: the first worker of the database.
class Update {
 public:
  // `installed`: the earlier version that the database has; empty: there is nothing to update. Outside of a transaction. It waits
  // for locks a moment at most, as others queue behind it; what is not possible now is tried again later and later.
  void try_if_due(const std::string& installed);

 private:
  Retry retry_{std::chrono::seconds{5}, std::chrono::minutes{10}};
  std::string told_;  // why it was not possible, as the server log has it
};

// What a utility statement that may be ALTER EXTENSION outbox UPDATE needs before and after it. Server code.
struct UpdateStatement {
  const pg::Row* granted = nullptr;  // what producers and operators had before it; nullptr: it is another statement
  const pg::Row* of_subscribers = nullptr;  // what subscribers had; nullptr: that version had no subscribers
  Oid user = InvalidOid;
  int security_context = 0;
};
UpdateStatement before_statement(Node* statement);
void after_statement(const UpdateStatement& update);

}  // namespace outbox::process
