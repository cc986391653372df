#include <algorithm>
#include <optional>

#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/drained.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

void Draining::recheck() {
  quiet_.at_once();
  drained_.at_once();
}

Clock::time_point Draining::turn(const Overview& log) {
  const bool any_rolled = log.any(&Overview::is_rolled);
  const bool any_quiet = log.any(&Overview::is_quiet);
  if (any_rolled && quiet_.due()) mark_quiet(log);
  if (any_quiet && drained_.due()) mark_drained(log);
  return std::min(any_rolled ? quiet_.at() : never, any_quiet ? drained_.at() : never);
}

void Draining::mark_quiet(const Overview& known) {
  quiet_.later();
  // So much can be seen without a transaction.
  const auto is_left = [&known](const log::Entry& entry) {
    return known.is_rolled(entry) && !pg::call([&entry] { return has_writers(entry.messages); });
  };
  if (std::ranges::none_of(known.segments, is_left)) return;
  process::Transaction transaction(true);
  if (!pg::call([] { return log::lock_log(); })) return process::Transaction::abort();
  const log::Log log = pg::call([] {
    Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
    const log::Log present = log::read_log(snapshot);
    UnregisterSnapshot(snapshot);
    return present;
  });
  // Until the newest roll has released all its locks, sessions may still choose the segment that it closed.
  if (log.count == 0 || !pg::call([&log] { return pg::has_ended(log.entries[log.count - 1].row.made_by); }))
    return process::Transaction::abort();
  for (int i = 0; i < log.count; i++)
    if (is_left(log.entries[i])) note_quiet(log.entries[i]);
  transaction.commit();
  process::control_changed = true;
  ask_.at_once();
  shared::ask_for_progress(database_);
}

void Draining::mark_drained(const Overview& known) {
  drained_.later();
  process::Transaction transaction(true);
  if (!pg::call([] { return log::lock_log(); })) return process::Transaction::abort();
  Snapshot snapshot = pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
  const log::Log log = pg::call([snapshot] { return log::read_log(snapshot); });
  bool behind = false;
  std::optional<log::Group> group;
  std::vector<LaneCursor> cursors;
  for (int i = 0; i < log.count; i++) {
    const log::Entry& entry = log.entries[i];
    if (!known.is_quiet(entry)) continue;
    if (group != entry.row.group()) cursors = cursors_of(entry, log, snapshot);
    group = entry.row.group();
    if (is_published(entry, cursors))
      pg::call([&entry] { log::add_event(entry.row.segment, "drained", 0, nullptr); });
    else
      behind = true;
  }
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  transaction.commit();
  // A lane that is behind for long must not make the others write progress all the time.
  if (!behind || !ask_.due()) return;
  ask_.later();
  shared::ask_for_progress(database_);
}

}  // namespace outbox::maintain
