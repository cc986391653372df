#include "receive/inbox/inbox.hpp"

#include <algorithm>
#include <ctime>

#include "base/process/transaction.hpp"
#include "receive/inbox/front.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

namespace {

Clock::duration cpu_of_thread() {
  timespec used{};
  (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
  return std::chrono::seconds(used.tv_sec) + std::chrono::nanoseconds(used.tv_nsec);
}

}  // namespace

void Inbox::look_if_due() {
  if (room_.count_at() <= Clock::now()) count();
  if (poll_at_ <= Clock::now()) poll();
}

void Inbox::count() {
  static pg::Statement look{"SELECT * FROM outbox._look_at_inbox($1::uuid, $2, $3)"};
  enum Column : int { is_empty = 1, room, room_bytes, is_paused, is_unattended };
  const auto began = Clock::now();
  const Clock::duration cpu_before = cpu_of_thread();
  const process::Transaction transaction(true);
  const pg::Row row = pg::call([this] {
    const Front front = find_front(subscription_.name.c_str());
    return look(subscription_.version.c_str(), front.due_at, front.noted_at)[0];
  });
  room_.note_count({row.boolean(is_empty), row.int8(room), row.int8(room_bytes), Clock::now() - began,
                    cpu_of_thread() - cpu_before});
  const bool calls = !room_.is_empty() && subscription_.kind != Kind::programs && !row.boolean(is_paused);
  poll_at_ = calls ? Clock::now() : Clock::time_point::max();
  has_retries_ &= calls;
  if (row.boolean(is_unattended)) tell_of_failure();
  transaction.commit();
}

std::optional<std::map<std::int32_t, std::int64_t>> Inbox::count_shares_if_due() {
  static pg::Statement select{
      "SELECT partition, count(*) FROM outbox._inbox WHERE subscription = $1 AND NOT is_rewound GROUP BY partition"};
  const auto began = Clock::now();
  if (began < count_shares_at_) return std::nullopt;
  std::map<std::int32_t, std::int64_t> shares;
  const process::Transaction transaction(true);
  for (const pg::Row& row : pg::call([this] { return select(subscription_.name.c_str()); }))
    shares[row.int4(1)] = row.int8(2);
  transaction.commit();
  count_shares_at_ = began + std::max<Clock::duration>(1s, 100 * (Clock::now() - began));
  return shares;
}

void Inbox::poll() {
  const process::Transaction transaction(true);
  pg::call([this] {
    const Front front = find_front(subscription_.name.c_str());
    has_retries_ = !front.is_empty();
    poll_at_ = Clock::now() + (has_retries_ ? longest_sleep : until_next_due(subscription_.name.c_str(), front));
  });
  transaction.commit();
}

void Inbox::note_stored(std::size_t records, std::size_t bytes) {
  room_.note_stored(records, bytes);
  if (subscription_.kind != Kind::programs) poll_at_ = std::min(poll_at_, Clock::now() + 20ms);
}

// If it has got none, they may be locked by an operator.
void Inbox::note_retried(std::size_t records) {
  has_retries_ = false;
  poll_at_ = Clock::now() + (records > 0 ? 0ms : 100ms);
}

}  // namespace outbox::consume
