// Decides when a consumer process works on the marks of followed schemas (table/follow/mark/README.md). Each database
// with such a schema has that process, which reads its descriptions. C++ code, outside of transactions.
#pragma once

#include <algorithm>
#include <memory>
#include <span>

#include "receive/fetch/reader.hpp"

namespace outbox::consume {

// Owner: a consumer process. The first one does the work, and the others only ask Kafka for their own readers.
class Marks {
 public:
  explicit Marks(bool is_first_process) : is_first_process_(is_first_process) {}

  void set_needed(bool is_needed) { is_needed_ = is_needed; }
  // A mark was requested or read.
  void wake();
  // Kafka has told end offsets.
  void check_soon() {
    if (is_pending_) next_ = std::min(next_, rested_at_);
  }
  // Its errors are its own: the subscriptions go on.
  void turn(std::span<const std::unique_ptr<Reader>> readers);
  [[nodiscard]] Clock::time_point next() const { return is_needed_ ? next_ : Clock::time_point::max(); }

 private:
  void tend(std::span<const std::unique_ptr<Reader>> readers);

  bool is_first_process_;
  bool is_needed_ = false;
  bool is_pending_ = false;
  Clock::time_point next_{};
  Clock::time_point round_at_{};
  Clock::time_point rested_at_{};
  Clock::time_point news_at_{};
  Clock::duration last_took_{};
};

}  // namespace outbox::consume
