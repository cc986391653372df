#include "send/deliver/schedule.hpp"

#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;

namespace {

// Messages that are due one after the other share a transaction, and one that a session has locked is not asked for all the time.
constexpr Schedule::Clock::duration shortest_pause = 50ms;
// Longer than the worker backs off: it publishes the log meanwhile.
constexpr auto pause_after_error = 5s;

}  // namespace

TimestampTz Schedule::due_at() const {
  if (!releases_) return DT_NOEND;
  return std::min(first_.first, static_cast<TimestampTz>(pg_atomic_read_u64(&database_->announced_due)));
}

std::optional<Schedule::Clock::time_point> Schedule::next() const {
  const TimestampTz due = due_at();
  if (due == DT_NOEND) return std::nullopt;
  const TimestampTz now = GetCurrentTimestamp();
  const std::chrono::microseconds left(std::clamp<TimestampTz>(due, now, now + USECS_PER_HOUR) - now);
  return std::max(not_before_, Clock::now() + left);
}

void Schedule::release_if_due() {
  const auto began = Clock::now();
  if (began < not_before_ || due_at() > GetCurrentTimestamp()) return;
  not_before_ = began + pause_after_error;
  const bool more = release();
  const auto now = Clock::now();
  not_before_ = more ? now : now + std::max(shortest_pause, now - began);
}

// True: more are due.
bool Schedule::release() {
  const auto announced = static_cast<TimestampTz>(pg_atomic_exchange_u64(&database_->announced_due, DT_NOEND));
  first_ = std::min(first_, {announced, 0});
  // Our snapshot may not show a transaction that is still committing, so its time stays for the next release.
  if (pg_atomic_read_u32(&database_->scheduling) > 0) shared::announce_due(database_, announced);
  struct Left {
    TimestampTz publish_at;
    std::int64_t id;
    bool more;
  };
  const process::Transaction transaction(true);
  const Left left = pg::call([this] {
    static pg::Statement release_due{"SELECT first_at, first_id, more FROM outbox._release_due($1, $2)"};
    const pg::Row row = release_due(pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(first_.first)), first_.second)[0];
    return Left{row.is_null(1) ? DT_NOEND : row.int8(1), row.int8(2), row.boolean(3)};
  });
  // Or it shows one that has announced an earlier time meanwhile: its later messages would pass those that were left out.
  if (decltype(first_){pg_atomic_read_u64(&database_->announced_due), 0} < first_) {
    process::Transaction::abort();
    first_ = {DT_NOBEGIN, 0};
    return true;
  }
  transaction.commit();
  first_ = {left.publish_at, left.id};
  return left.more;
}

}  // namespace outbox::deliver
