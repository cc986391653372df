// Until when all answers have been read. Owner: a consumer process. C++ code.
//
// Nobody is late because we have not read the answer. So a timeout takes effect only when outbox.acks has reached end offsets that Kafka
// was asked for after it. Only the process that has this subscription knows that.
#pragma once

#include <memory>

#include "base/pg/sql.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class ReadAnswers {
 public:
  explicit ReadAnswers(const std::vector<std::unique_ptr<Reader>>& readers) : readers_(readers) {}

  // In a transaction. Returns a timestamptz.
  pg::Value until();

 private:
  void follow(const Reader* acks);

  const std::vector<std::unique_ptr<Reader>>& readers_;
  std::string version_;  // of outbox.acks
  std::optional<Reader::Ends> awaited_;
  TimestampTz read_until_ = 0;
};

}  // namespace outbox::consume
