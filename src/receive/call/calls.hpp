// The calls of a subscription's function within one batch. C++ code.
//
// With an inbox, an error must cost only its own record. A subtransaction for each record would end every batch after 64 of them, beyond
// which the snapshots of all sessions overflow. So a *group* of records shares one. After an error the group is rolled back, and runs again
// up to the record that has failed.
#pragma once

#include <span>
#include <unordered_set>

#include "base/kafka/fetcher.hpp"
#include "receive/call/handler.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

// Other subscriptions wait meanwhile, and so does whoever needs a row that the function has locked.
inline constexpr std::chrono::milliseconds longest_batch{100};

struct Failure {
  int sqlstate;
  std::string reason;

  static Failure of_error_in_flight();
  // Then the batch gives way, and the record is not to blame.
  [[nodiscard]] bool is_of_lock() const;
};

struct Call {
  const kafka::Record* record;
  const pg::Row* stored = nullptr;  // its row of outbox._begin_retries(), if it comes from the inbox
  std::optional<Failure> failure{};
  bool is_held = false;     // by an earlier record of its key, so the function was not called
  bool is_applied = false;  // as one of a set of acknowledgements, so the function need not be called

  [[nodiscard]] bool is_finished() const { return !failure && !is_held; }
};

// Of outbox._begin_retries().
namespace retry_column {
enum : int { record_id = 1, partition, offset, key, payload, headers, timestamp, message_id };
}

using Keys = std::unordered_set<std::string_view>;

// Lifetime: within the transaction.
class Calls {
 public:
  Calls(const Definition& subscription, Handler& handler, int timeout_ms);

  // Before each call: whether time is left, and room for the subtransactions of one more like the greediest so far.
  bool may_go_on();
  // Throws the function's error.
  void call(const Call& one);
  // Notes the function's errors in `calls`, and returns how many of them are decided. It throws if it meets a lock.
  std::size_t call_in_groups(std::span<Call> calls, Keys held, bool expects_failures);
  // The latest one that was begun.
  [[nodiscard]] const kafka::Record* current() const { return current_; }

 private:
  bool is_held(Call& one) const;
  std::size_t run_group(std::span<Call> group, bool is_repeated);

  const Definition& subscription_;
  Handler& handler_;
  int timeout_ms_;
  MemoryContext of_call_;
  Clock::time_point until_ = Clock::now() + longest_batch;
  int subtransactions_ = 0;
  int most_of_a_call_ = 0;
  Keys held_;
  const kafka::Record* current_ = nullptr;
};

// Server code. Removes what a function leaves in the session, also when it fails.
void end_of_calls();
// Server code.
void log_failure(const Definition& subscription, const kafka::Record& record, int sqlstate);

}  // namespace outbox::consume
