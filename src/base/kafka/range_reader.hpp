// Reads ranges of topics back, for a thread or a process that may wait.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "base/kafka/configs.hpp"
#include "base/kafka/fetcher.hpp"
#include "base/kafka/offsets.hpp"
#include "base/net/wake.hpp"

namespace outbox::kafka {

struct Range {
  std::int32_t partition = 0;
  std::int64_t begin = 0;
  std::int64_t end = 0;  // the first offset that is not read
  std::int64_t most_records = INT64_MAX;
};

// Whoever looks for our own records reads uncommitted ones, too: outbox writes no transactions, and an open one of another producer must
// not hide what stands behind it.
enum class Isolation : bool { read_uncommitted, read_committed };

// Has one client, and holds one answer of each broker. Thread: the one that has made it.
class RangeReader {
 public:
  RangeReader(const std::vector<Property>& properties, const std::string& first_topic,
              Isolation isolation = Isolation::read_uncommitted);

  // Waits a quarter of a second at most. False: no broker is connected yet, and health() may say why.
  bool connect();
  [[nodiscard]] Health health();

  // `at_time` is that of `time_ms`. Each of its four requests may wait three seconds.
  Offsets offsets_of(const std::string& topic, std::int64_t time_ms);
  Configuration configuration_of(const std::string& topic, const std::atomic<bool>& stopped);

  // Ends what was being read. A range begins with the partition's oldest record if retention has removed its first ones meanwhile.
  void start(const std::string& topic, std::span<const Range> ranges);
  // The next records, by offset within each partition; none if none has come for 50 ms. They must end before the next start().
  std::deque<Record> next();
  [[nodiscard]] bool done() const { return ranges_.empty(); }
  // Why a range was not read to its end.
  [[nodiscard]] rd_kafka_resp_err_t error() const { return error_; }

 private:
  void handle_errors();

  net::WakePipe pipe_;
  Fetcher fetcher_;
  Clock::time_point made_at_ = Clock::now();
  std::map<std::int32_t, Range> ranges_;  // of the partitions that are being read
  rd_kafka_resp_err_t error_ = RD_KAFKA_RESP_ERR_NO_ERROR;
};

}  // namespace outbox::kafka
