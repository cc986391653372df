// Records that are like one which Kafka has refused.
//
// A service that writes one bad record writes more of them, and each would cost its batch and a search. So a doubted record goes alone;
// Kafka still judges it. To go alone it has to wait until nothing else of the topic is on its way. Doubted records therefore stand
// aside for a moment while other keys pass, and then share that pause.
#pragma once

#include <librdkafka/rdkafka.h>

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <string_view>
#include <unordered_set>
#include <utility>
#include <vector>

#include "publish/search.hpp"
#include "publish/slots.hpp"

namespace outbox::publish {

// Kafka's verdicts hint at a topic's limits. A refusal tells nothing where such a record was taken, too.
class Verdicts {
 public:
  void taken(const Record& record) {
    largest_taken_ = std::max(largest_taken_, size(record));
    if (largest_taken_ >= smallest_refused_) smallest_refused_ = SIZE_MAX;
    keyless_taken_ |= !record.key;
  }
  void refused(const Record& record, rd_kafka_resp_err_t error) {
    if (is_about_size(error)) too_large(size(record));
    keyless_refused_ |= error == RD_KAFKA_RESP_ERR_INVALID_RECORD && !record.key;
  }
  void too_large(std::size_t bytes) {
    if (bytes > largest_taken_) smallest_refused_ = std::min(smallest_refused_, bytes);
  }
  // The limit lies somewhere below the refused size.
  [[nodiscard]] bool doubt(const Record& record) const {
    return size(record) > std::max(largest_taken_, smallest_refused_ / 2) || lacks_key(record);
  }
  [[nodiscard]] bool lacks_key(const Record& record) const {
    return !record.key && keyless_refused_ && !keyless_taken_;
  }

 private:
  static std::size_t size(const Record& record) { return record.payload ? record.payload->size() : 0; }

  std::size_t largest_taken_ = 0;
  std::size_t smallest_refused_ = SIZE_MAX;
  bool keyless_taken_ = false;
  bool keyless_refused_ = false;
};

// Doubted records, and the other records of their keys.
class Aside {
 public:
  static constexpr std::chrono::milliseconds longest{100};
  static constexpr std::size_t most = 1000;

  void add(SlotId id, const Record& record) {
    if (ids_.empty()) since_ = Clock::now();
    ids_.push_back(id);
    if (record.key) keys_.insert(*record.key);
  }
  [[nodiscard]] bool has_key_of(const Record& record) const {
    return !keys_.empty() && record.key && keys_.contains(*record.key);
  }
  [[nodiscard]] bool empty() const { return ids_.empty(); }
  // Nothing passes any more.
  [[nodiscard]] bool is_due() const { return !empty() && (ids_.size() >= most || Clock::now() - since_ >= longest); }
  std::vector<SlotId> take() {
    keys_.clear();
    return std::exchange(ids_, {});
  }

 private:
  std::vector<SlotId> ids_;
  std::unordered_set<std::string_view> keys_;  // views of these records
  Clock::time_point since_{};
};

}  // namespace outbox::publish
