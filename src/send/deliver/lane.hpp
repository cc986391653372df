// A lane in the hands of this worker. Its messages are read by `windows()`, are on their way to Kafka here, and what became of them
// is kept in `progress()` until it is written; `parking()` has what its topics refuse for now. Owner: LaneShare. C++ code.
//
// Reports come in any order; the lane's cursor follows the longest run of records that have an outcome.
#pragma once

#include <algorithm>
#include <chrono>
#include <deque>
#include <memory>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/shared/shared.hpp"
#include "send/claim/batch.hpp"
#include "send/deliver/gates/crash_check.hpp"
#include "send/deliver/lane_progress.hpp"
#include "send/deliver/parking/parking.hpp"
#include "send/deliver/window_reader.hpp"
#include "send/message/state.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::deliver {

struct Load {
  std::size_t records = 0;
  std::size_t cost = 0;
  void add(const claim::Batch& batch) {
    records += batch.records.size();
    cost += batch.allocated();
  }
};

class Lane {
 public:
  // `worker`: its number, from 1. `dead`: keys that wait for an operator.
  Lane(std::int32_t lane, message::Route to, message::Cursor cursor, shared::Database* database, std::uint32_t worker,
       DeadKeys* dead);
  ~Lane();
  Lane(const Lane&) = delete;
  Lane& operator=(const Lane&) = delete;

  const std::int32_t number;
  const message::Route route;
  // Another worker is to have the lane: nothing more is read, and when nothing is on its way it can be given up.
  bool leaving = false;
  // Parked messages of earlier layouts are still with another worker: nothing is read before they are here.
  bool waits_for_parked = true;
  std::chrono::steady_clock::time_point written_at{};

  // As WindowReader::read().
  std::unique_ptr<claim::Batch> read(const Moment& moment, const claim::Budget& budget);
  // The batch is on its way: its records' outcomes will come.
  void expect(claim::Batch* batch);
  void take(claim::Batch& batch, const publish::Outcome& outcome);
  // Instead of handing it to Kafka: an earlier message of its key is parked.
  void park(claim::Batch& batch, std::size_t index);
  // Instead of handing it to Kafka: its topic is paused. A message that is parked already stays so.
  void park_paused(claim::Batch& batch, std::size_t index);
  // Kafka has refused it, and the cursor has not passed it. It is tried again after the pause of its topic.
  void park_refused(claim::Batch& batch, std::size_t index);
  void note_handed_over(std::int64_t id) { handed_up_to_ = std::max(handed_up_to_, id); }
  // Instead of handing it to Kafka: the cursor passes it without a receipt. `why` is lapsed (leases.hpp) or withdrawn.
  void leave_out(claim::Batch& batch, std::size_t index, claim::Origin::Fate why);
  // Moves the cursor over what has an outcome. Batches that are finished are forgotten here.
  void advance();

  [[nodiscard]] message::Advance to_write() const { return progress_.to_write(number, windows_.cursor()); }
  void written(std::int64_t seq, const retry::Written& written);
  // Messages that have used up their attempts; keys wait for some of them from now on.
  void add_dead(const retry::Written& written);

  [[nodiscard]] bool may_read() const { return !leaving && !waits_for_parked && !parking_.wants_quiet(); }
  [[nodiscard]] bool idle() const { return sent_.empty() && !windows_.has_unread(); }
  // Nothing that was read is on its way or unwritten.
  [[nodiscard]] bool quiet() const { return sent_.empty() && !progress_.any(); }
  [[nodiscard]] bool left() const { return leaving && quiet() && parking_.outstanding() == 0; }
  // Read and not yet passed by the cursor, or parked and on its way again.
  [[nodiscard]] Load load() const;
  // The part of it that is younger than the newest batch of which Kafka has acknowledged something.
  [[nodiscard]] Load unanswered() const;
  // From then on the lane's oldest message is late, unless it gets its outcome before.
  [[nodiscard]] std::chrono::steady_clock::time_point late_at() const { return late_at_; }
  // Nothing that was read can still be parked, or is and that is not written.
  [[nodiscard]] bool all_parked_is_written() const { return sent_.empty() && progress_.changes().parked.empty(); }
  // Topics with messages that are read and not yet written as published or parked.
  [[nodiscard]] std::unordered_set<std::string_view> unwritten_topics() const;
  // Why its Kafka server takes nothing now; empty: it does.
  void show_trouble(const std::string& trouble);

  [[nodiscard]] const WindowReader& windows() const { return windows_; }
  LaneProgress& progress() { return progress_; }
  Parking& parking() { return parking_; }
  CrashCheck& crash_check() { return crash_check_; }

 private:
  void take_again(claim::Batch& batch, std::size_t index, const publish::Outcome& outcome);
  void count_again(claim::Batch& batch);
  void count();
  void show_oldest();
  void tell_sync();

  shared::Database* database_;
  shared::Lane* counters_;
  // Added to the shared counters by advance(), as an atomic addition for each message shows in a profile.
  struct Uncounted {
    std::int64_t published = 0;
    std::int64_t bytes = 0;
    std::int64_t outcomes = 0;
  } uncounted_;
  WindowReader windows_;
  LaneProgress progress_;
  Parking parking_;
  CrashCheck crash_check_;
  std::deque<claim::Batch*> sent_;
  std::vector<claim::Batch*> sent_again_;  // of parked messages
  std::chrono::steady_clock::time_point late_at_{};
  std::int64_t handed_up_to_ = 0;  // the largest id that a publisher has got
  std::string trouble_;
  std::uint64_t sync_told_ = 0;
};

}  // namespace outbox::deliver
