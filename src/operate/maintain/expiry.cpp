#include <algorithm>
#include <utility>

#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/drop.hpp"
#include "operate/maintain/maintenance.hpp"
#include "settings.hpp"

namespace outbox::maintain {

namespace {

constexpr std::chrono::milliseconds at_a_time{200};

// The last segment of a layout, while there are earlier ones: what of them was published late has its receipt there.
bool ends_its_layout(const Overview& log, const log::Entry& entry) {
  bool earlier = false;
  for (const log::Entry& other : log.segments) {
    if (!(other.row.group() == entry.row.group()) || other.row.segment == entry.row.segment) continue;
    if (other.row.segment > entry.row.segment) return false;
    earlier = true;
  }
  return earlier;
}

}  // namespace

Clock::time_point Expiry::turn(const Overview& log) {
  note_drained(log);
  drop_expired(log);
  if (log.any_gone && forget_.due()) forget_gone();
  return std::min(std::max(drop_.at(), next_expiry(log)), log.any_gone ? forget_.at() : never);
}

void Expiry::note_drained(const Overview& log) {
  const auto known = std::exchange(seen_drained_at_, {});
  for (const log::Entry& entry : log.segments) {
    if (entry.row.state != log::State::drained) continue;
    const auto seen = known.find(entry.row.segment);
    seen_drained_at_[entry.row.segment] = seen == known.end() ? Clock::now() : seen->second;
  }
}

// `never`: not as things are.
Clock::time_point Expiry::expiry_of(const Overview& log, const log::Entry& entry) const {
  if (settings::retention < 0 || entry.row.state != log::State::drained || is_left_to_function(entry)) return never;
  // A segment loses its payloads and is frozen before it is detached, so it is as small as it gets.
  if (settings::archive_mode == settings::archive_detach && is_to_keep(entry, log.removal_rules)) return never;
  if (ends_its_layout(log, entry)) return never;
  return passed_at(settings::retention, entry.drained_at, seen_drained_at_.at(entry.row.segment));
}

Clock::time_point Expiry::next_expiry(const Overview& log) const {
  Clock::time_point next = never;
  for (const log::Entry& entry : log.segments) next = std::min(next, expiry_of(log, entry));
  return next;
}

void Expiry::drop_expired(const Overview& log) {
  const auto now = Clock::now();
  const bool any = next_expiry(log) <= now;
  if (any && !drop_.due()) return;
  blocked_ = 0;
  const std::string known_error = std::exchange(error_, {});
  if (!any) return;
  for (const log::Entry& entry : log.segments)
    if (expiry_of(log, entry) <= now && !drop(entry.row.segment, known_error)) break;
  if (blocked_ == 0 && error_.empty())
    drop_.at_once();
  else
    drop_.later();
}

// False: others cannot be dropped just now, either. An error that is known is not logged again.
bool Expiry::drop(std::int32_t segment, const std::string& known_error) {
  try {
    if (!save_missing_acks(segment) || !save_parked(segment)) return false;
    process::Transaction transaction(true);
    const Dropped result = maintain::drop(segment, settings::archive_mode == settings::archive_detach);
    if (result == Dropped::yes) {
      transaction.commit();
      process::control_changed = true;
      unsaved_acks_.erase(segment);
      forget_caches();
      return true;
    }
    process::Transaction::abort();
    if (blocked_ == 0) blocked_ = segment;
    if (result == Dropped::behind) {
      error_segment_ = segment;
      error_ = "the progress log does not say that segment " + std::to_string(segment) + " is published";
    }
    return result != Dropped::parents_locked;
  } catch (const pg::ErrorInFlight&) {
    char why[512];
    pg::error_message(why, sizeof why, nullptr);
    error_segment_ = segment;
    error_ = "segment " + std::to_string(segment) + " cannot be dropped: " + why;
    pg::recover(error_ != known_error);
    return true;
  }
}

// Copies the parked messages of a segment that is to be dropped. False: there are more. What else is due does not wait for a
// million of them.
bool Expiry::save_parked(std::int32_t segment) {
  if (saved_.segment != segment) saved_ = {segment, 0};
  for (const auto end = Clock::now() + at_a_time; Clock::now() < end;) {
    process::Transaction transaction(true);
    const bool more = save_some_parked(segment, &saved_.upto);
    transaction.commit();
    if (more) continue;
    saved_ = {};
    return true;
  }
  return false;
}

// Notes the messages of the segment whose acknowledgement is still expected. False: there are more.
bool Expiry::save_missing_acks(std::int32_t segment) {
  Ids& ids = unsaved_acks_[segment];
  for (const auto end = Clock::now() + at_a_time; ids.next <= ids.last;) {
    if (Clock::now() > end) return false;
    const process::Transaction transaction(true);
    const Ids left = pg::call([&] {
      const pg::Row row =
          pg::sql("SELECT * FROM outbox._save_missing_acks($1, $2, $3)", segment, ids.next, ids.last)[0];
      return Ids{row.int8(1), row.int8(2)};
    });
    transaction.commit();
    ids = left;
  }
  return true;
}

// The server's caches keep for ever that names and statistics of tables which are gone are not there: some kB a segment.
void Expiry::forget_caches() {
  constexpr int worth_it = 32;
  if (++dropped_ < worth_it) return;
  dropped_ = 0;
  process::Transaction transaction(false);
  pg::call([] { InvalidateSystemCaches(); });
  transaction.commit();
}

void Expiry::forget_gone() {
  process::Transaction transaction(true);
  const log::Log log = pg::call([] { return log::read_log(GetActiveSnapshot()); });
  if (log.gone_count > 0) {
    pg::call([&log] { log::forget(log); });
    process::control_changed = true;
    forget_.at_once();
  }
  transaction.commit();
  forget_.later();
}

}  // namespace outbox::maintain
