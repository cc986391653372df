// Calls upkeep.sql for the outcomes of this database. Owner: a consumer process. C++ code, outside of transactions.
#pragma once

#include "receive/ack/outcome/pace.hpp"
#include "receive/ack/read_answers.hpp"

namespace outbox::consume {

class Outcomes {
 public:
  void set_needed(bool is_needed) { is_needed_ = is_needed; }
  void turn(ReadAnswers& answers);
  [[nodiscard]] Clock::time_point next() const { return is_needed_ ? pace_.next() : Clock::time_point::max(); }

 private:
  void look_at_inboxes();

  bool is_needed_ = false;
  OutcomePace pace_;
  Clock::time_point look_at_{};
};

}  // namespace outbox::consume
