// Calls the functions of outbox.on_missing_ack(), each in a transaction of its own (compensation.sql).
// Owner: a consumer process. C++ code, outside of transactions.
//
// Nobody is late because we have not read the answer. So a call waits until outbox.acks has reached end offsets that Kafka was asked
// for after the call became due. Only the process that has this subscription knows that.
#pragma once

#include <memory>
#include <span>

#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Compensations {
 public:
  void set_needed(bool is_needed) { is_needed_ = is_needed; }
  void turn(std::span<const std::unique_ptr<Reader>> readers);
  [[nodiscard]] Clock::time_point next() const { return is_needed_ ? next_ : Clock::time_point::max(); }

 private:
  void follow(const Reader* acks);

  bool is_needed_ = false;
  Clock::time_point next_{};
  std::string version_;  // of outbox.acks
  std::optional<Reader::Ends> awaited_;
  std::int64_t read_until_ = 0;  // a TimestampTz
};

}  // namespace outbox::consume
