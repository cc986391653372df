// Whoever runs ALTER EXTENSION outbox UPDATE, what is new is granted to those who are producers, subscribers and operators.
#pragma once

#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"

namespace outbox::launcher {

// What a utility statement that may be ALTER EXTENSION outbox UPDATE needs before and after it. Server code.
struct UpdateStatement {
  const pg::Row* granted = nullptr;  // what producers and operators had before it; nullptr: it is another statement
  const pg::Row* of_subscribers = nullptr;  // what subscribers had; nullptr: that version had no subscribers
  pg::CurrentRole before;
};
UpdateStatement before_statement(Node* statement);
void after_statement(const UpdateStatement& update);

}  // namespace outbox::launcher
