// Whichever superuser runs ALTER EXTENSION outbox UPDATE, the new objects belong to the owner of the others. Server code.
#pragma once

#include <optional>

#include "base/pg/role.hpp"

namespace outbox::launcher {

// If the statement updates our extension, it becomes the owner, and returns the role to go back to.
using UpdateStatement = std::optional<pg::CurrentRole>;
UpdateStatement before_statement(Node* statement);
void after_statement(const UpdateStatement& update);

}  // namespace outbox::launcher
