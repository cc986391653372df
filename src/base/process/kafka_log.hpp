// The lines of a Kafka client go to the server log: warnings and worse as LOG, the others as DEBUG1. C++ code.
#pragma once

#include <vector>

#include "base/kafka/client.hpp"
#include "base/pg/error.hpp"

namespace outbox::process {

inline void write_kafka_log(const std::vector<kafka::LogLine>& lines) {
  constexpr int warning = 4;
  for (const kafka::LogLine& line : lines) {
    const int level = line.severity <= warning ? LOG : DEBUG1;
    pg::call([&] { ereport(level, (errmsg_internal("librdkafka: %s", line.text.c_str()))); });
  }
}

}  // namespace outbox::process
