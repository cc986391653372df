// After a new library was installed, the worker runs ALTER EXTENSION outbox UPDATE by itself.
#pragma once

#include <chrono>
#include <string>

#include "base/process/retry.hpp"

namespace outbox::deliver {

// Brings the extension of one database up to the version of the library. C++ code. Owner: the first worker of the database.
class AutoUpdate {
 public:
  // `installed`: the earlier version that the database has; empty: there is nothing to update. Outside of a transaction. It waits
  // for locks a moment at most, as others queue behind it; what is not possible now is tried again later and later.
  void try_if_due(const std::string& installed);

 private:
  process::Retry retry_{std::chrono::seconds{5}, std::chrono::minutes{10}};
  std::string told_;  // why it was not possible, as the server log has it
};

}  // namespace outbox::deliver
