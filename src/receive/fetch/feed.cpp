#include "receive/fetch/feed.hpp"

#include <algorithm>
#include <set>

#include "base/process/kafka_log.hpp"

namespace outbox::consume {

namespace {

std::int64_t now_ms() { return std::chrono::system_clock::now().time_since_epoch() / std::chrono::milliseconds(1); }

bool is_of_another_log(const kafka::Record& record, const Feed::Start& start) {
  if (record.is_end || start.last_offset < 0 || record.offset >= start.next) return false;
  return record.offset != start.last_offset || record.fingerprint() != start.last_fingerprint;
}

}  // namespace

void Feed::use(std::shared_ptr<kafka::FetchClient> shared) {
  stop_all();
  found_ = {};
  if (shares_client_ || shared) fetcher_.reset();
  shares_client_ = shared != nullptr;
  if (shared) fetcher_ = std::make_unique<kafka::Fetcher>(std::move(shared), subscription_.topic);
}

// Markers of transactions may stand between the position and its anchor.
void Feed::start(const kafka::PartitionOffsets& log, const Start& start) {
  constexpr std::int64_t offsets_for_anchor = 8;
  const std::int32_t partition = log.partition;
  if (!fetcher_)
    fetcher_ = std::make_unique<kafka::Fetcher>(
        std::make_shared<kafka::FetchClient>(subscription_.properties, size_.bytes(), wake_fd_), subscription_.topic);
  if (fetcher_->is_started(partition) || suspended_.contains(partition)) return;
  // A broker answers so when the last record is in a tiered storage that is away. That must not hold up newer records.
  const bool readable = fetcher_->error_of(partition) != RD_KAFKA_RESP_ERR_UNKNOWN;
  const bool seeks_anchor = start.last_offset < 0 && start.next == log.end && !fetcher_->error_of(partition);
  stop(partition);
  if (!fetcher_->is_fetching() && records_.empty()) reconnects_ = fetcher_->client().reconnects();
  starts_[partition] = start;
  merge_.add(partition, start.next, log.end);
  fetched_[partition] = {start.next, start.last_ms};
  served_at_ = Clock::now();
  fetcher_->start(partition, seeks_anchor ? std::max(log.first, start.next - offsets_for_anchor)
                             : readable && start.last_offset >= log.first ? start.last_offset
                                                                          : start.next);
  behind_ = true;
}

void Feed::stop(std::int32_t partition) {
  if (!fetcher_) return;
  fetcher_->stop(partition);
  suspended_.erase(partition);
  merged_ = 0;
  behind_ = behind_ && fetcher_->is_behind();
  for (const kafka::Record& record : records_)
    if (record.partition == partition) memory_ -= record.bytes();
  std::erase_if(records_, [partition](const kafka::Record& record) { return record.partition == partition; });
}

void Feed::stop_all() {
  records_.clear();
  memory_ = merged_ = 0;
  suspended_.clear();
  behind_ = false;
  full_fetches_ = 0;
  if (!fetcher_) return;
  fetcher_->stop_all();
  if (shares_client_) return;
  fetcher_->take();  // an answer that was being unpacked comes into the queue after the stop
  process::write_kafka_log(fetcher_->client().poll());
}

void Feed::pop(std::size_t count) {
  merged_ -= std::min(merged_, count);
  for (; count > 0; count--) {
    const std::int32_t partition = records_.front().partition;
    const std::size_t bytes = records_.front().bytes();
    records_.pop_front();
    memory_ -= bytes;
    shares_[partition]++;
    const auto suspended = suspended_.find(partition);
    if (suspended == suspended_.end()) continue;
    suspended->second.memory -= bytes;
    if (--suspended->second.records > 0) continue;
    suspended_.erase(suspended);
    found_.may_resume = true;
  }
}

void Feed::note_shares(Shares shares) {
  shares_ = std::move(shares);
  is_sorted_ = false;
}

void Feed::sort_by_shares() {
  if (!merge_.is_on() && !std::exchange(is_sorted_, true)) sort(shares_);
}

void Feed::sort(Shares shares) {
  Ranks order;
  order.reserve(records_.size());
  for (const kafka::Record& record : records_) order.emplace_back(shares[record.partition]++, order.size());
  sort_by_ranks(records_, std::move(order));
}

// Suspending wastes the answer that waits in the client. A feed that takes answers quickly can do without, since the
// fetcher lets the partitions take turns.
bool Feed::holds_up_a_partition(const Answer& offsets, std::size_t allowance) const {
  constexpr std::chrono::milliseconds longest_wait{500};
  if (shares_client_ || !is_full(allowance) || Clock::now() < taken_at_ + longest_wait) return false;
  std::set<std::int32_t> with_records;
  for (const kafka::Record& record : records_) with_records.insert(record.partition);
  return std::ranges::any_of(offsets, [&](const kafka::PartitionOffsets& one) {
    return fetcher_->is_started(one.partition) && !with_records.contains(one.partition) &&
           one.end > fetched_.at(one.partition).next;
  });
}

void Feed::suspend_partitions(std::size_t allowance) {
  sort({});  // so that all partitions may keep the same number of records
  is_sorted_ = false;
  merged_ = 0;
  std::map<std::int32_t, Amount> kept;
  std::size_t kept_records = 0;
  for (std::size_t memory = 0; const kafka::Record& record : records_) {
    memory += record.bytes();
    if (memory <= allowance || kept_records == 0) {
      kept_records++;
      kept[record.partition].records++;
      kept[record.partition].memory += record.bytes();
    } else if (!kept.contains(record.partition)) {
      return;  // A partition that kept no record would be fetched again at once, and dropped again.
    }
  }
  for (; records_.size() > kept_records; records_.pop_back()) memory_ -= records_.back().bytes();
  suspended_ = std::move(kept);
  for (const auto& [partition, amount] : suspended_) fetcher_->stop(partition);
  // The records are copied, because a few of each partition would keep a whole answer in memory.
  for (kafka::Record& record : records_)
    if (record.memory) record.copy_out();
}

Feed::Amount Feed::all_suspended() const {
  Amount sum;
  for (const auto& [partition, amount] : suspended_) sum = {sum.records + amount.records, sum.memory + amount.memory};
  return sum;
}

bool Feed::is_full(std::size_t allowance) const {
  const Amount suspended = all_suspended();
  return records_.size() - suspended.records >= largest_batch || memory_ - suspended.memory > allowance / 4;
}

void Feed::receive() {
  const bool has_reconnected = fetcher_->is_fetching() && fetcher_->client().reconnects() != reconnects_;
  const bool has_news = fetcher_->has_received() || fetcher_->has_pause() || has_reconnected;
  Found found = has_news ? keep(fetcher_->take_received()) : Found{};
  found.restart |= fetcher_->was_interrupted();
  if (!found.restart && !found.other_log) return;
  found_ = found;
  stop_all();
}

bool Feed::is_overloaded() const {
  constexpr int many = 8;
  return full_fetches_ >= many || (behind_ && records_.size() > largest_batch);
}

bool Feed::is_starved() const {
  return shares_client_ && served_at_ < Clock::now() - std::chrono::seconds{2} && fetcher_->is_behind();
}

Feed::Found Feed::fill(std::size_t allowance) {
  const Found found = take_answer(allowance);
  if (fetcher_ && merge_.is_on()) merge(allowance);
  return found;
}

// A full feed would never get the record that it waits for. If it cannot even suspend, it must go on without, as it does without a
// partition that cannot be read.
void Feed::merge(std::size_t allowance) {
  const auto sort_by_time = [this] {
    merged_ = merge_.sort(
        records_,
        [this](std::int32_t partition) { return fetcher_->is_behind(partition) && !fetcher_->error_of(partition); },
        now_ms());
  };
  sort_by_time();
  if (merged_ > 0 || shares_client_ || !is_full(allowance)) return;
  suspend_partitions(allowance);
  sort_by_time();
  if (is_full(allowance)) merged_ = records_.size();
}

Feed::Found Feed::take_answer(std::size_t allowance) {
  if (shares_client_ || !fetcher_) return std::exchange(found_, {});
  process::write_kafka_log(fetcher_->client().poll());
  if (is_full(allowance)) return std::exchange(found_, {});
  taken_at_ = Clock::now();
  Found found = keep(fetcher_->take());
  found.may_resume = std::exchange(found_, {}).may_resume;
  // Once: next to large batches the size would go up and down, and each time the fetch begins before the gap.
  constexpr std::uint64_t many = 16;
  const bool in_gap = behind_ && fetcher_->empty_fetches() >= many && !std::exchange(has_met_gap_, true);
  const bool resized = (in_gap && size_.pass_gap()) || size_.fit(allowance);
  found.restart |= resized || fetcher_->was_interrupted();
  if (found.restart || found.other_log) stop_all();
  if (resized) fetcher_.reset();
  return found;
}

// A record behind the end of a partition is new, however old the last one is. Producers may give their records any time.
void Feed::look_for_gap(const kafka::Record& record) {
  Fetched& before = fetched_.at(record.partition);
  if (before.is_at_end)
    before.last_ms = now_ms();
  else if (record.offset > before.next)
    gap_after_ms = std::min(gap_after_ms.value_or(INT64_MAX), before.last_ms);
  before.next = record.next();
  before.last_ms = std::max(before.last_ms, record.timestamp_ms);
  before.is_at_end = record.is_end;
}

void Feed::look_for_anchor(kafka::Record record) {
  const std::int32_t partition = record.partition;
  std::optional<kafka::Record>& before = fetched_.at(partition).before;
  if (!record.is_end) {
    before.emplace(std::move(record)).copy_out();
  } else if (before && record.offset == starts_.at(partition).next) {
    before->is_anchor = before->is_filtered = true;
    append(*std::exchange(before, std::nullopt));
  }
}

void Feed::append(kafka::Record record) {
  if (shares_client_ && record.memory) record.copy_out();
  memory_ += records_.emplace_back(std::move(record)).bytes();
  is_sorted_ = false;
}

Feed::Found Feed::keep(std::deque<kafka::Record> fetched) {
  // After the records: those of a new connection come later than the news of it.
  process::write_kafka_log(fetcher_->client().poll());
  const std::uint64_t reconnects = fetcher_->client().reconnects();
  if (std::exchange(reconnects_, reconnects) != reconnects) return {.restart = true};
  if (behind_ || !fetched.empty()) behind_ = fetcher_->is_behind();
  const std::size_t before = records_.size();
  std::size_t memory = 0;
  for (kafka::Record& record : fetched) {
    const Start& start = starts_.at(record.partition);
    if (is_of_another_log(record, start)) return {.other_log = record.partition};
    if (!record.is_end) memory += record.bytes();
    if (record.is_end || record.offset >= start.next) look_for_gap(record);
    if (record.next() > start.next) {
      record.is_filtered = !record.is_end && !subscription_.filter.passes(record);
      append(std::move(record));
    } else if (start.last_offset < 0) {
      look_for_anchor(std::move(record));
    }
  }
  if (shares_client_) {
    if (!fetched.empty()) served_at_ = Clock::now();
    if (memory > 0 && records_.size() > before) full_fetches_++;
    if (!behind_) full_fetches_ = 0;
    return {};
  }
  if (memory == 0) return {};
  size_.note(memory, behind_);
  memory_of_a_fetch_ = std::max(memory, memory_of_a_fetch_ - memory_of_a_fetch_ / 4);
  return {};
}

}  // namespace outbox::consume
