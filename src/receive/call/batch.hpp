// One transaction of a subscription: calls its function for the first records that wait, and moves the positions past them.
// C++ code.
//
// A subtransaction for each record would cost more than most functions do, and overflow the cache that other sessions' snapshots
// need. So an error rolls back the whole batch. The next batch ends before the record that failed, and an error counts as an attempt
// only where its record is the first. A wait for a lock ends the batch in the same way (lock_wait.hpp), and costs no attempt.
//
// A mirror gets all records at once, and deals with their errors itself (table/mirror/mirror.hpp).
#pragma once

#include <deque>
#include <map>
#include <unordered_set>

#include "base/kafka/fetcher.hpp"
#include "receive/call/handler.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Batch {
 public:
  enum class End : std::uint8_t {
    committed,  // `count` records are done with
    failed,     // the next batch is to have `count` records at most
    waits,      // the first record is to be tried again later
    blocked,    // the first record has met a lock of somebody else
    locked      // an operator is changing the subscription, or it is stopped or held
  };
  struct Outcome {
    End end;
    std::size_t count = 0;
    bool has_retried = false;         // a mirror has written dead records
    bool awaits_description = false;  // see TableWriter::Applied
  };

  Batch(const Definition& subscription, const std::deque<kafka::Record>& records, std::size_t most)
      : subscription_(subscription), records_(records), most_(std::min(most, records.size())) {}
  // `lock_wait`: how long it waits for a lock. An error that is not the function's is thrown.
  Outcome run(std::chrono::milliseconds lock_wait);

 private:
  struct Position {
    std::int64_t next = 0;
    std::size_t batch_size = 0;
    const kafka::Record* last = nullptr;  // nullptr: this batch has had no record of the partition
  };

  Outcome call_and_commit(std::chrono::milliseconds lock_wait);
  std::optional<Handler> lock();
  void find_repeats();
  void call_for_each(Handler& handler);
  void write_to_mirror(const Handler& handler);
  void begin_calls(const Handler& handler) const;
  bool is_new(const kafka::Record& record);
  void take_back_from(const kafka::Record& record, const std::map<std::int32_t, Position>& before);
  void store();
  void move_positions();
  Outcome fail();
  Outcome count_attempt(const char* reason, int sqlstate);

  const Definition& subscription_;
  const std::deque<kafka::Record>& records_;
  std::size_t most_;
  int timeout_ms_ = 0;
  bool deduplicates_ = false;
  std::map<std::int32_t, Position> positions_;
  std::unordered_set<const kafka::Record*> repeats_;  // their id was consumed at another offset
  std::unordered_set<std::string_view> stored_ids_;
  std::unordered_set<std::string_view> ids_;  // of this batch
  std::vector<const kafka::Record*> with_new_id_;
  std::size_t done_ = 0;
  std::int64_t called_ = 0;
  std::int64_t left_out_ = 0;
  bool has_retried_ = false;
  bool awaits_description_ = false;
  bool has_news_ = false;  // for alerts
  enum class Stage : std::uint8_t { ours, calls, deferred_triggers, mirror } stage_ = Stage::ours;
};

}  // namespace outbox::consume
