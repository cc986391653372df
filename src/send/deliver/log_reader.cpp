#include "send/deliver/log_reader.hpp"

#include <algorithm>
#include <ctime>

#include "base/process/transaction.hpp"
#include "send/claim/server_snapshot.hpp"

namespace outbox::deliver {

namespace {

bool has_unread(const std::unique_ptr<Lane>& lane) { return lane->windows().has_unread(); }

Pace::Seconds cpu_time() {
  timespec used{};
  (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
  return std::chrono::seconds(used.tv_sec) + std::chrono::nanoseconds(used.tv_nsec);
}

}  // namespace

LogReader::LogReader(const process::Place& place, LogView& log, LaneShare& lanes, InFlight& in_flight,
                     KafkaServers& servers, WithheldTopics& withheld, Pauses& pauses)
    : place_(place),
      log_(log),
      lanes_(lanes),
      in_flight_(in_flight),
      servers_(servers),
      withheld_(withheld),
      pauses_(pauses),
      pace_(cpu_time) {}

bool LogReader::all_have_unread() const { return !lanes_.empty() && std::ranges::all_of(lanes_, has_unread); }

LogReader::Clock::time_point LogReader::next(bool count_only) const {
  return !count_only && std::ranges::any_of(lanes_, has_unread) ? Clock::time_point{} : pace_.next();
}

void LogReader::go_on() {
  wanted_ |= starved_ || std::ranges::any_of(lanes_, has_unread);
  starved_ = false;
}

void LogReader::read(bool count_only) {
  wanted_ = false;
  (void)pg_atomic_exchange_u32(&place_.slot->told, 0);
  if (!lanes_.empty()) return read_lanes(count_only);
  if (!log_.leaves().empty()) return;
  // Nothing was ever enqueued: what outbox.drain() waits for is done.
  shared::Database* database = place_.database;
  const std::uint64_t sync = pg_atomic_read_u64(&database->requested_sync);
  if (pg_atomic_exchange_u64(&database->completed_sync, sync) != sync) ConditionVariableBroadcast(&database->moved);
}

// What must be known before the snapshot is taken, see shared::Lane.
std::vector<std::uint64_t> LogReader::note_finished() const {
  std::vector<std::uint64_t> finished;
  finished.reserve(lanes_.size());
  for (const auto& lane : lanes_) {
    shared::Lane* counters = shared::lane_at(place_.database, lane->number);
    // A reader of the counters finds the time in one of the two.
    if (pg_atomic_read_u64(&counters->oldest) == 0)
      pg_atomic_write_u64(&counters->oldest, pg_atomic_read_u64(&counters->first_waiting));
    pg_memory_barrier();
    pg_atomic_write_u64(&counters->first_waiting, 0);
    finished.push_back(pg_atomic_read_u64(&counters->finished));
  }
  pg_memory_barrier();
  return finished;
}

void LogReader::read_lanes(bool count_only) {
  const std::uint64_t sync = pg_atomic_read_u64(&place_.database->requested_sync);
  const std::vector<std::uint64_t> finished = note_finished();
  const std::size_t before = in_flight_.batches().size();

  process::Transaction transaction(false);
  Snapshot snapshot = pg::call([] {
    AcceptInvalidationMessages();
    return RegisterSnapshot(GetLatestSnapshot());
  });
  if (log_.look_if_rolled(snapshot)) {
    withheld_.read(snapshot);
    pauses_.check(snapshot);
    const claim::TransactionSnapshot now = claim::from_server(snapshot);
    auto finished_here = finished.begin();
    for (const auto& lane : lanes_)
      read_lane(*lane, {snapshot, now, *finished_here++, sync, log_.leaves(), log_.waiting(), in_flight_.spare()},
                count_only);
  } else {
    process::control_changed = true;
    SetLatch(MyLatch);
  }
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  transaction.commit();
  std::size_t found = 0;
  for (std::size_t i = before; i < in_flight_.batches().size(); i++) found += in_flight_.batches()[i]->records.size();
  pace_.read(found, Clock::now());
  pace_.slow_down(count_only ||
                  std::ranges::any_of(lanes_, [](const auto& lane) { return lane->windows().is_crowded(); }));
  // More commits are sure to come, and the next read has its time, so none of them needs to wake the worker.
  if (found > 0 && pace_.gathers()) pg_atomic_write_u32(&place_.slot->told, 1);
  if (in_flight_.batches().size() == before) ConditionVariableBroadcast(&place_.database->moved);
}

void LogReader::read_lane(Lane& lane, const Moment& moment, bool count_only) {
  if (!lane.may_read()) {
    starved_ |= !lane.leaving;
    return;
  }
  if (!count_only && !in_flight_.has_room(lane, lanes_.size())) {
    starved_ = true;
    return;
  }
  const WindowReader& windows = lane.windows();
  starved_ |= !windows.has_unread() && !windows.can_open();
  // A lane that goes on in an older window does not look at what is committed since: it must be asked again.
  const bool older = windows.has_unread() || windows.will_resume();
  auto batch = lane.read(moment, count_only ? claim::Budget{0, 0} : InFlight::budget(lanes_.size()));
  wanted_ |= (older || windows.has_unread()) && !count_only;
  if (!batch) return;
  // The lane will not read these again, so whatever fails from here on, the batch must be kept.
  claim::Batch* kept = in_flight_.keep(std::move(batch));
  lane.expect(kept);
  servers_.add(lane.route, kept);
}

}  // namespace outbox::deliver
