// Runs work on the records of a mirror in a subtransaction, with the rights and settings that it needs. C++ code.
#pragma once

#include <functional>

#include "receive/call/table_writer.hpp"
#include "table/mirror/target.hpp"

namespace outbox::mirror {

// Lifetime: that of the target.
class Attempts {
 public:
  // `timeout_ms`: of one attempt; 0: the session's own holds.
  Attempts(const Target& target, const consume::Handler& handler, int timeout_ms);

  // Returns the error of `body`, which is valid until the next attempt. A cancel request is raised.
  ErrorData* run(const std::function<void()>& body);
  // The memory that the present attempt has taken.
  [[nodiscard]] std::size_t memory() const { return MemoryContextMemAllocated(of_attempt_, false); }

  // Whoever has made the mirror, the owner's defaults, constraints and triggers run with no more rights than the owner has.
  void as_table_owner(const std::function<void()>& body) const;
  // Values are read as a capture writes them, whatever the session has set. The table's defaults and triggers do not see these settings.
  void with_fixed_formats(const std::function<void()>& body) const;
  void as_reader(const std::function<void()>& body) const {
    as_table_owner([&] { with_fixed_formats(body); });
  }

 private:
  const Target& target_;
  const consume::Handler& handler_;
  int timeout_ms_;
  MemoryContext of_attempt_;
};

// Server code. Until the end of the current level of settings.
void set_setting(const char* name, const char* value);

}  // namespace outbox::mirror
