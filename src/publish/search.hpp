// The search for the record for which Kafka has refused a batch.
//
// To send each record of the batch alone takes a round trip for each: a minute and a half for 3,000, 10 ms away. So only the most
// likely record goes alone, and those before and behind it go in groups. A group is one batch a partition and is awaited, so that
// nothing passes a record that is refused again. Groups are half as large after each further refusal and twice as large after a
// success: a wrong guess costs some round trips for each halving, and where all is refused, all goes alone.
#pragma once

#include <librdkafka/rdkafka.h>

#include <algorithm>
#include <cstdint>
#include <unordered_map>

#include "publish/limits.hpp"

namespace outbox::publish {

struct Search {
  static constexpr std::size_t largest_group = 10'000;

  std::uint64_t until = 0;  // the last ticket that was in a refused batch
  std::size_t group = largest_group;
  std::size_t last_group = 0;  // how many records the group had that was sent last
  bool gathering = false;      // a group is being handed to librdkafka

  void refused() {
    if (last_group > 0) group = std::max<std::size_t>(last_group / 2, 1);
    last_group = 0;
  }
  // Nothing is on its way.
  void next_group() {
    if (last_group > 0) group = std::min(group * 2, largest_group);
    last_group = 0;
  }
};

// The room in a group of at most one batch a partition.
class GroupRoom {
 public:
  // `most`: bytes of a batch's records. `retimed`: they may get a header for it.
  explicit GroupRoom(std::int64_t batch_size, std::int64_t most = INT64_MAX, bool retimed = false)
      : each_(std::min(most, batch_size - std::min(batch_size / 2, request_header))), retimed_(retimed) {}

  // `partition`: -1 where it may be any.
  bool take(const Record& record, std::int32_t partition) {
    std::int64_t& used = partition < 0 ? anywhere_ : used_[partition];
    used += record_bytes(record, retimed_) + deltas;
    if (partition >= 0) fullest_ = std::max(fullest_, used);
    return fullest_ + anywhere_ <= each_;
  }

 private:
  static constexpr std::int64_t request_header = 2000;  // librdkafka counts it as part of the batch
  static constexpr std::int64_t deltas = 8;             // of offset and time, beyond those of a batch's first record

  std::int64_t each_;
  bool retimed_;
  std::unordered_map<std::int32_t, std::int64_t> used_;
  std::int64_t fullest_ = 0;
  std::int64_t anywhere_ = 0;
};

inline bool is_about_size(rd_kafka_resp_err_t error) {
  return error == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE || error == RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE;
}

// The larger, the more likely it is this record for which its batch has got this error.
inline std::int64_t suspicion(const Record& record, rd_kafka_resp_err_t error) {
  if (is_about_size(error)) return static_cast<std::int64_t>(batch_bytes(record));
  if (error == RD_KAFKA_RESP_ERR_INVALID_RECORD && !record.key) return INT64_MAX;  // of a compacted topic
  return -record.timestamp_ms;
}

}  // namespace outbox::publish
