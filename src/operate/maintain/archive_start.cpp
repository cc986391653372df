#include <algorithm>

#include "base/process/process.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/archive.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

namespace {

// When the archive function is due for some segment; DT_NOEND: never.
TimestampTz next_call(const Overview& log) {
  TimestampTz next = DT_NOEND;
  if (log.function_registered_at == 0) return next;
  const TimestampTz now = GetCurrentTimestamp();
  for (const log::Entry& entry : log.segments)
    if (is_left_to_function(entry)) next = std::min(next, function_due_at(entry, log.function_registered_at, now));
  return next;
}

bool any_can_be_frozen(const Overview& log) {
  process::Transaction transaction(false);
  const TransactionId horizon = pg::call([] { return freeze_horizon(); });
  transaction.commit();
  return std::ranges::any_of(log.segments, [&](const log::Entry& entry) {
    return is_to_keep(entry, log.removal_rules) && can_be_frozen(entry, horizon);
  });
}

}  // namespace

Clock::time_point ArchiveStart::turn(const Overview& log) {
  note_changes(log);
  const Clock::time_point call = clock_at(next_call(log));
  const auto lacks_indexes = [&log](const log::Entry& entry) { return is_to_index(entry, log.removal_rules); };
  const bool indexes = std::ranges::any_of(log.segments, lacks_indexes);
  const bool is_due = call <= Clock::now() || indexes;
  const bool freeze = log.first_to_keep() != nullptr;
  if (!is_due && !freeze) blocked_ = false;
  if ((is_due || freeze) && !is_running() && retry_.due()) {
    retry_.later();
    blocked_ = false;
    if (is_due || any_can_be_frozen(log)) start();
  }
  if (is_running()) return never;  // its end wakes us
  return std::max(retry_.at(), freeze || indexes ? Clock::time_point{} : call);
}

void ArchiveStart::note_changes(const Overview& log) {
  std::int64_t archived = log.removal_rules;
  for (const log::Entry& entry : log.segments)
    archived += entry.failures + (entry.kept ? 1 : 0) + (entry.taken ? 1 : 0) + (entry.drained_at != 0 ? 1 : 0) +
                (entry.removed_under == log.removal_rules ? 1 : 0) + (entry.parked_saved_by != 0 ? 1 : 0) +
                (entry.lacks_indexes ? 0 : 2);
  if (archived != archived_ || log.function_registered_at != function_registered_at_) retry_.at_once();
  if (archived != archived_) in_vain_ = false;
  archived_ = archived;
  function_registered_at_ = log.function_registered_at;
  if (!process_ || process::is_running(process_)) return;
  pfree(process_);
  process_ = nullptr;
  in_vain_ = true;
}

void ArchiveStart::start() {
  process_ = process::start_process(MyDatabaseId, process::given().slot, shared::place_of(shared::Role::archive));
  blocked_ = !process_;
}

bool ArchiveStart::is_running() const {
  return process_ ||
         pg_atomic_read_u32(&shared::worker_at(database_, shared::place_of(shared::Role::archive))->pid) != 0;
}

}  // namespace outbox::maintain
