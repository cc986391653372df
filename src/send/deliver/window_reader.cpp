#include "send/deliver/window_reader.hpp"

#include <algorithm>

#include "send/claim/fetch.hpp"

namespace outbox::deliver {

namespace {

// Windows open at a time. Behind a message that is not acknowledged (its partition has no leader) they wait to be closed, while
// others of the lane go on: as many as begin in 40 s, see Pace::crowded(), which is longer than outbox.topic_stall_timeout.
constexpr std::size_t most_windows = 2048;
constexpr std::size_t many_windows = 64;

void subtract(pg_atomic_uint64& counter, std::uint64_t count) {
  pg_atomic_fetch_sub_u64(&counter, static_cast<std::int64_t>(count));
}

}  // namespace

const claim::TransactionSnapshot& WindowReader::newest_end() const {
  return windows_.empty() ? cursor_.completed : windows_.back().upto;
}

bool WindowReader::is_crowded() const { return windows_.size() >= many_windows; }

bool WindowReader::can_open() const { return windows_.size() < most_windows && !has_unread(); }

// Counts the window anew, and returns by how much that is more than before (rows may have been vacuumed).
std::int64_t WindowReader::walk(Window& window, const claim::TransactionSnapshot& from, const Moment& moment) const {
  std::vector<claim::Leaf> leaves = moment.leaves;
  claim::Walk found =
      claim::walk_window(leaves, moment.snapshot, lane_, from, window.upto, window.above, window.ranges);
  const auto more = static_cast<std::int64_t>(found.total - window.unread);
  window.unread = found.total;
  window.list = std::move(found.smallest);
  window.leaves = std::move(leaves);
  window.next = 0;
  return more;
}

// Messages that were counted as committed are counted as unacknowledged from here on.
void WindowReader::recount(std::int64_t more, std::uint64_t finished) {
  pg_atomic_fetch_add_u32(&counters_->recounts, 1);
  if (pg_atomic_read_u32(&counters_->counted) == 0) pg_atomic_write_u64(&counters_->unacknowledged, 0);
  pg_atomic_fetch_add_u64(&counters_->unacknowledged, more);
  pg_write_barrier();
  pg_atomic_write_u64(&counters_->seen, finished);
  pg_atomic_write_u32(&counters_->counted, 1);
  pg_write_barrier();
  pg_atomic_fetch_add_u32(&counters_->recounts, 1);
}

// Messages that wait for their layout are in no window.
void WindowReader::show_oldest_commit(std::uint64_t of_windows) {
  const auto waiting = static_cast<std::uint64_t>(waiting_since_);
  const bool waiting_is_older = waiting != 0 && (of_windows == 0 || waiting < of_windows);
  pg_atomic_write_u64(&counters_->oldest_window_from, waiting_is_older ? waiting : of_windows);
}

// When the first transaction of the window that is being opened has committed, see shared::Lane.
std::uint64_t WindowReader::take_first_commit(const Moment& moment) {
  constexpr std::uint64_t unknown = 1;  // before every enqueued_at
  const bool has_older = pg_atomic_read_u32(&counters_->counted) == 0 || counted_behind_ > 0;  // from before the claim
  const std::uint64_t first = has_older ? unknown : std::max(pg_atomic_read_u64(&counters_->next_window_from), unknown);
  if (windows_.empty()) show_oldest_commit(first);
  (void)pg_atomic_exchange_u64(&counters_->next_window_from, 0);
  // A commit that the snapshot does not show has left no time of its own.
  if (pg_atomic_read_u64(&counters_->started) != moment.finished)
    pg_atomic_write_u64(&counters_->next_window_from,
                        static_cast<std::uint64_t>(GetCurrentTransactionStartTimestamp()));
  return first;
}

void WindowReader::open_window(const Moment& moment) {
  Window window;
  window.number = next_window_;
  const bool resumed = will_resume();
  window.upto = resumed ? *cursor_.window_end : moment.now;
  window.above = resumed ? cursor_.sent_id : 0;
  // A resumed window ends before the present, and what waits for its layout is not in any window: none of that is done when
  // this window is.
  window.sync = resumed || !moment.waiting.empty() ? sync_reached_ : moment.sync;
  // A resumed window can be long, and operators want to know at once how much there is behind it.
  const std::uint64_t behind = resumed ? count(moment.leaves, window.upto, moment) : 0;
  const std::uint64_t waiting = count_waiting(moment);
  if (!resumed) window.unread = counted_behind_;
  const std::int64_t more = walk(window, newest_end(), moment);
  if (waiting > 0 && waiting_since_ == 0) waiting_since_ = GetCurrentTimestamp();
  window.committed_from = take_first_commit(moment);
  recount(more + static_cast<std::int64_t>(behind + waiting), moment.finished);
  counted_behind_ = behind;
  waiting_counted_ = moment.now;
  // Nothing new: the last one, which is read out, reaches this far. Else a message on which Kafka's answer is awaited would
  // soon have as many empty windows behind it as there may be.
  if (window.unread == 0 && !windows_.empty()) {
    windows_.back().upto = std::move(window.upto);
    windows_.back().sync = std::max(windows_.back().sync, window.sync);
    return;
  }
  next_window_++;
  windows_.push_back(std::move(window));
}

std::uint64_t WindowReader::count(const std::vector<claim::Leaf>& leaves, const claim::TransactionSnapshot& from,
                                  const Moment& moment) const {
  std::vector<claim::Leaf> walked = leaves;
  claim::WindowRanges unused;
  return claim::walk_window(walked, moment.snapshot, lane_, from, moment.now, 0, unused, 1).total;
}

// Nobody will fetch these soon, so what is not there (savepoints that were rolled back) must be left out here.
std::uint64_t WindowReader::count_waiting(const Moment& moment) const {
  if (moment.waiting.empty()) return 0;
  std::vector<claim::Leaf> leaves = moment.waiting;
  claim::WindowRanges ranges;
  std::int64_t above = 0;
  for (std::uint64_t counted = 0;;) {
    claim::Walk part = claim::walk_window(leaves, moment.snapshot, lane_, waiting_counted_, moment.now, above, ranges);
    const bool last = part.total <= part.smallest.size();
    if (!part.smallest.empty()) above = part.smallest.back().id;
    (void)claim::keep_visible(part.smallest, leaves, moment.snapshot, lane_);
    counted += part.smallest.size();
    if (last) return counted;
  }
}

std::unique_ptr<claim::Batch> WindowReader::read_window(Window& window, const Moment& moment,
                                                        const claim::Budget& budget) {
  if (window.next == window.list.size()) {
    const claim::TransactionSnapshot& from =
        windows_.size() == 1 ? cursor_.completed : windows_[windows_.size() - 2].upto;
    pg_atomic_fetch_add_u64(&counters_->unacknowledged, walk(window, from, moment));
    if (window.list.empty()) return nullptr;
  }
  auto batch = moment.spare.take();
  batch->lane = lane_;
  batch->committed_from = static_cast<std::int64_t>(window.committed_from);
  const std::span<const claim::Candidate> rest = std::span(window.list).subspan(window.next);
  const claim::FetchResult fetched =
      claim::fetch(rest, window.leaves, moment.snapshot, lane_, window.number, budget, *batch);
  if (fetched.candidates > 0) window.above = rest[fetched.candidates - 1].id;
  window.next += fetched.candidates;
  window.unread -= fetched.candidates;
  window.unpassed += batch->records.size();
  // Candidates of aborted transactions and rolled-back savepoints end here.
  subtract(counters_->unacknowledged, fetched.candidates - batch->records.size());
  if (fetched.rewritten) window.next = window.list.size();
  if (window.read_out()) window.forget_candidates();
  if (!batch->records.empty()) return batch;
  moment.spare.put(std::move(batch));
  return nullptr;
}

// While paused: what is counted must be there, and the first message tells the age.
void WindowReader::count_unread(const Moment& moment) {
  Window& window = windows_.back();
  const std::size_t before = window.list.size();
  if (window.next == 0 && claim::keep_visible(window.list, window.leaves, moment.snapshot, lane_)) {
    const std::size_t fewer = before - window.list.size();
    window.unread -= fewer;
    subtract(counters_->unacknowledged, fewer);
  }
  claim::Batch batch;
  (void)claim::fetch(std::span(window.list).subspan(window.next), window.leaves, moment.snapshot, lane_, window.number,
                     claim::Budget{1, 1}, batch);
  oldest_unread_ = batch.origins.empty() ? 0 : batch.origins.front().enqueued_at;
}

std::unique_ptr<claim::Batch> WindowReader::read(const Moment& moment, const claim::Budget& budget) {
  if (!has_unread()) {
    if (!can_open()) return nullptr;
    open_window(moment);
  }
  std::unique_ptr<claim::Batch> batch;
  while (!batch && budget.messages > 0 && has_unread()) batch = read_window(windows_.back(), moment, budget);
  oldest_unread_ = 0;
  if (budget.messages == 0 && has_unread()) count_unread(moment);
  return batch;
}

void WindowReader::end_oldest_window() {
  cursor_.completed = std::move(windows_.front().upto);
  sync_reached_ = std::max(sync_reached_, windows_.front().sync);
  windows_.pop_front();
  show_oldest_commit(windows_.empty() ? 0 : windows_.front().committed_from);
}

void WindowReader::pass(const claim::Origin& origin) {
  while (windows_.front().number != origin.window) end_oldest_window();
  Window& window = windows_.front();
  window.unpassed--;
  cursor_.window_end = window.upto;
  cursor_.sent_id = origin.id;
}

void WindowReader::close_finished() {
  while (!windows_.empty() && windows_.front().read_out() && windows_.front().unpassed == 0) {
    end_oldest_window();
    cursor_.window_end.reset();
    cursor_.sent_id = 0;
  }
}

}  // namespace outbox::deliver
