#include <algorithm>

#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"
#include "settings.hpp"
#include "write/log/roll.hpp"

namespace outbox::maintain {

namespace {

constexpr std::chrono::seconds measure_interval{1};

}  // namespace

Clock::time_point Closing::turn(const Overview& log) {
  const log::Entry* open = log.open();
  if (!open) return never;
  if (open->row.segment != open_.segment) {
    open_ = {open->row.segment, Clock::now()};
    close_.at_once();
  }
  if (measure_ && next_measure_ <= Clock::now()) measure(*open);
  const auto old_at = passed_at(settings::segment_max_age, open->opened_at, open_.seen_at);
  // CREATE INDEX would make writers wait, so a segment of an earlier version gets its indexes when it is drained.
  const auto due = open_.empty ? never : (open_.large || open->lacks_indexes) ? Clock::time_point{} : old_at;
  if (due <= Clock::now() && close_.due()) close();
  return std::min(measure_ ? next_measure_ : never, std::max(due, close_.at()));
}

void Closing::measure(const log::Entry& open) {
  next_measure_ = Clock::now() + measure_interval;
  process::Transaction transaction(false);
  const log::Size size = pg::call([&open] { return log::measure(open.messages); });
  transaction.commit();
  measure_ = !size.known;
  open_.empty = size.empty;
  open_.large = size.bytes >= std::int64_t{settings::segment_max_size} * 1024;
}

void Closing::close() {
  close_.later();
  process::Transaction transaction(true);
  open_.blocked = !pg::call([this] { return log::roll(open_.segment); });
  if (open_.blocked) return process::Transaction::abort();
  transaction.commit();
  process::control_changed = true;
}

}  // namespace outbox::maintain
