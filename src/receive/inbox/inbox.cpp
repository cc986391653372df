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

// An inbox that seems empty is counted too, because another process may have had the subscription for a moment. Beside an old snapshot
// a count also reads all finished records, so it is put off while there is room.
Clock::time_point Inbox::count_at() const {
  if (is_empty_) return counted_at_ + 30s;
  if (room() > largest_batch && count_cpu_ > 50ms)
    return counted_at_ + std::min<Clock::duration>(100 * count_cpu_, 30s);
  const Clock::duration pause = room() > 0 ? 1s : std::clamp<Clock::duration>(counted_at_ - stored_at_, 2ms, 1s);
  return counted_at_ +
         std::clamp<Clock::duration>(20 * count_took_, pause, std::max<Clock::duration>(5s, 4 * count_took_));
}

void Inbox::look_if_due() {
  if (count_at() <= Clock::now()) count();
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
  counted_at_ = Clock::now();
  count_took_ = counted_at_ - began;
  count_cpu_ = cpu_of_thread() - cpu_before;
  is_empty_ = row.boolean(is_empty);
  room_ = row.int8(room);
  room_bytes_ = row.int8(room_bytes);
  const bool calls = !is_empty_ && !subscription_.is_for_programs && !row.boolean(is_paused);
  poll_at_ = calls ? counted_at_ : Clock::time_point::max();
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
  room_ -= static_cast<std::int64_t>(records);
  room_bytes_ -= static_cast<std::int64_t>(bytes);
  is_empty_ = false;
  stored_at_ = Clock::now();
  if (!subscription_.is_for_programs) poll_at_ = std::min(poll_at_, stored_at_ + 20ms);
}

// If it has got none, they may be locked by an operator.
void Inbox::note_retried(std::size_t records) {
  has_retries_ = false;
  poll_at_ = Clock::now() + (records > 0 ? 0ms : 100ms);
}

}  // namespace outbox::consume
