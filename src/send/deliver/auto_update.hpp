// After a new library was installed, the worker runs ALTER EXTENSION outbox UPDATE by itself.
#pragma once

#include <chrono>
#include <string>

#include "base/process/retry.hpp"
#include "write/log/situation.hpp"

namespace outbox::deliver {

// Brings the extension of one database up to the version of the library. C++ code. Owner: the first worker of the database.
class AutoUpdate {
 public:
  // Outside of a transaction. It waits for locks a moment at most, as others queue behind it; what is not possible now is
  // tried again later and later. True if the extension was updated.
  bool try_if_due(const log::Situation& situation);
  // Why the last try has failed; empty if none has.
  [[nodiscard]] const std::string& failure() const { return told_; }

 private:
  process::Retry retry_{std::chrono::seconds{5}, std::chrono::minutes{10}};
  std::string told_;  // why it was not possible, as the server log has it
};

}  // namespace outbox::deliver
