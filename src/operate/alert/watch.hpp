// Has problems compared with the alerts that were told (alert.sql), writes the news to the server log, and starts the webhook process.
// While all is well it only looks at shared memory, once a second. Owner: maintenance. C++ code, outside of transactions.
#pragma once

#include <chrono>
#include <string>

#include "base/process/retry.hpp"
#include "base/shared/shared.hpp"

namespace outbox::alert {

class Watch {
 public:
  using Clock = process::Retry::Clock;
  explicit Watch(shared::Database* database) : database_(database) {}

  // Something has changed that shared memory does not show.
  void recheck() { again_ = true; }
  // Its errors are its own: the log is looked after all the same.
  void turn();
  [[nodiscard]] Clock::time_point next() const { return next_; }

 private:
  [[nodiscard]] bool looks_well() const;
  void compare();
  void start_webhooks();

  shared::Database* database_;
  bool again_ = true;
  Clock::time_point next_ = Clock::now() + std::chrono::seconds{1};  // the workers are just starting, too
  process::Retry start_{std::chrono::seconds{1}, std::chrono::seconds{30}};
  std::string error_;  // as the server log has it
};

}  // namespace outbox::alert
