// Calls the functions of outbox.on_missing_ack(), each in a transaction of its own (compensation.sql).
// Owner: a consumer process. C++ code, outside of transactions.
#pragma once

#include "receive/ack/read_answers.hpp"

namespace outbox::consume {

class Compensations {
 public:
  void set_needed(bool is_needed) { is_needed_ = is_needed; }
  void turn(ReadAnswers& answers);
  [[nodiscard]] Clock::time_point next() const { return is_needed_ ? next_ : Clock::time_point::max(); }

 private:
  bool is_needed_ = false;
  Clock::time_point next_{};
};

}  // namespace outbox::consume
