#include "receive/consume/subscription.hpp"

#include "base/pg/feature.hpp"
#include "base/process/transaction.hpp"
#include "receive/call/lock_wait.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

kafka::Times Subscription::question() {
  static pg::Statement select{
      "SELECT q.partition, q.time_ms, to_json(q), q.next FROM outbox._question q WHERE q.subscription = $1"};
  kafka::Times times;
  std::string asked;
  for (const pg::Row& row : pg::call([this] { return select(definition.name.c_str()); })) {
    if (!row.is_null(2)) times[row.int4(1)] = row.int8(2);
    asked_positions_[row.int4(1)] = row.int8(4);
    asked.append(asked.empty() ? "" : ",").append(pg::call([&row] { return row.bytes(3); }));
  }
  asked_ = '[' + asked + ']';
  return times;
}

std::int64_t Subscription::lag_in(const Answer& offsets) {
  std::int64_t lag = 0;
  for (const kafka::PartitionOffsets& partition : offsets)
    lag += std::max<std::int64_t>(partition.end - asked_positions_[partition.partition], 0);
  return lag;
}

// A broker that has hung answers as the leader that it was, with old ends, until it has caught up with its cluster. So a replicated
// partition counts as truncated only if it stays so. Nothing is fetched meanwhile, and afterwards the feed checks its last record.
Reader::State Subscription::note(const Answer& offsets, const kafka::Health& health) {
  constexpr auto longest_doubt = 10s;
  const auto too_short = std::ranges::find_if(offsets, [this](const kafka::PartitionOffsets& its) {
    return its.replicas > 1 && its.end >= 0 && its.end < asked_positions_[its.partition];
  });
  if (too_short == offsets.end()) {
    too_short_since_.reset();
    return store(offsets, health);
  }
  if (!too_short_since_) too_short_since_ = Clock::now();
  if (Clock::now() > *too_short_since_ + longest_doubt) return store(offsets, health);
  feed_.stop_all();
  first_offsets_.clear();
  store({}, {kafka::Health::State::backing_off, Code::cannot_read,
             "a broker says that partition " + std::to_string(too_short->partition) + " ends at offset " +
                 std::to_string(too_short->end) + ", before what was read, so Kafka is asked again"});
  return State::busy;
}

Reader::State Subscription::store(const Answer& offsets, const kafka::Health& health) {
  static pg::Statement note{"SELECT * FROM outbox._note_offsets($1::uuid, $2::jsonb, $3::jsonb, $4, $5)"};
  enum Column : int { checked = 1, ask_again, stalled };
  const std::string answer = to_json(offsets);
  const pg::Row noted = pg::call([&] {
    return note(definition.version.c_str(), asked_.c_str(), answer.c_str(), name_of(health.code),
                health.reason.c_str())[0];
  });
  if (noted.boolean(checked) || health.code == Code::topic_missing) accept_ends();
  static pg::Statement has_retries{"SELECT outbox._has_retries($1)"};
  if (definition.is_mirror && noted.boolean(checked))
    has_retries_ = pg::call([&] { return has_retries(definition.name.c_str())[0].boolean(1); });
  const std::int64_t lag = lag_in(offsets);
  if (noted.boolean(ask_again)) {
    ask_soon();
  } else if (noted.boolean(checked)) {
    start_at_ = {};
    first_offsets_.clear();
    for (const kafka::PartitionOffsets& partition : offsets)
      if (partition.first >= 0) first_offsets_[partition.partition] = partition.first;
    if (lag > 0 && feed_.is_starved()) queue_for_own_client();
    if (is_room_scarce() && feed_.holds_up_a_partition(offsets, allowance_)) feed_.suspend_partitions(allowance_);
    records_wait_ |= !may_fetch_ && lag > 0;
    has_backlog_ |= !may_fetch_ && std::cmp_greater(lag, largest_batch);
  }
  if (pg::call([] { return pg::has(Feature::checked_positions); }) && noted.boolean(stalled)) return State::stalled;
  // A topic that is gone stops the subscription after a while, and a partition with an error is started again with each answer.
  const bool has_begun = std::ranges::any_of(asked_positions_, [](const auto& entry) { return entry.second > 0; });
  const bool retries = health.code == Code::topic_missing ? has_begun : health.code != Code::none && !offsets.empty();
  return lag > 0 || retries ? State::busy : State::idle;
}

void Subscription::begin_fetching(std::shared_ptr<kafka::FetchClient> shared, bool is_quiet) {
  is_on_quiet_client_ = is_quiet;
  feed_.use(std::move(shared));
  may_fetch_ = true;
  records_wait_ = has_backlog_ = false;
  start_at_ = {};
}

void Subscription::end_fetching() {
  may_fetch_ = is_on_quiet_client_ = false;
  records_wait_ = has_backlog_ = feed_.has_work();
  feed_.use(nullptr);
}

void Subscription::queue_for_own_client() {
  end_fetching();
  records_wait_ = has_backlog_ = true;
}

bool Subscription::work() {
  if (inbox_) inbox_->look_if_due();
  if (report_) report_->send_if_due();
  if (has_work_for_programs()) schemas_.ask_again_if_due();
  if (!may_fetch_) {
    feed_.stop_all();  // it drops what still comes
    return false;
  }
  fill();
  if (start_at_ <= Clock::now()) start_partitions();
  if (feed_.has_work() || has_stored_work()) return false;
  blocked_.reset();  // another process has had the record
  awaits_description_since_.reset();
  return true;
}

Clock::time_point Subscription::next_work() const {
  constexpr auto never = Clock::time_point::max();
  return std::min({may_fetch_ ? start_at_ : never, inbox_ ? inbox_->look_at() : never,
                   report_ ? report_->next() : never, has_work_for_programs() ? schemas_.ask_again_at() : never});
}

kafka::Health Subscription::trouble_of_work() const {
  if (blocked_ && !blocked_->reason.empty())
    return {kafka::Health::State::backing_off, Code::lock_wait, blocked_->reason};
  if (awaits_description_since_ && Clock::now() > *awaits_description_since_ + 1s)
    return {kafka::Health::State::backing_off, Code::awaits_description,
            "it waits until its table has the new columns of the original"};
  return schemas_.health().code != Code::none && feed_.has_work() ? schemas_.health() : feed_.health();
}

void Subscription::start_partitions() {
  static pg::Statement select{"SELECT * FROM outbox._to_fetch f WHERE f.version = $1::uuid"};
  enum Column : int { partition = 2, next, wait_ms, last_offset, last_fingerprint, last_ms };
  const process::Transaction transaction(true);
  const pg::Result rows = pg::call([this] { return select(definition.version.c_str()); });
  start_at_ = Clock::time_point::max();
  for (const pg::Row& row : rows) {
    const std::chrono::milliseconds wait{row.int8(wait_ms)};
    const auto first = first_offsets_.find(row.int4(partition));
    Feed::Start start{row.int8(next), -1, 0};
    if (pg::call([] { return pg::has(Feature::checked_positions); }) && !row.is_null(last_offset))
      start = {start.next, row.int8(last_offset), row.int8(last_fingerprint)};
    if (definition.is_mirror) start.last_ms = std::max<std::int64_t>(row.int8(last_ms), 0);
    if (wait > 0ms)
      start_at_ = std::min(start_at_, Clock::now() + wait);
    else if (first != first_offsets_.end())
      feed_.start(first->first, start, first->second);
  }
  transaction.commit();
}

void Subscription::fill() {
  static pg::Statement stop{"SELECT outbox._stop_on_other_log($1::uuid, $2)"};
  const Feed::Found found = feed_.fill(allowance_);
  if (found.may_resume) start_at_ = {};
  if (found.restart && feed_.shares_client())
    start_at_ = {};
  else if (found.restart)  // after an outage all subscriptions have a backlog at once
    queue_for_own_client();
  if (!found.other_log) return;
  const process::Transaction transaction(true);
  pg::call([this, partition = *found.other_log] { stop(definition.version.c_str(), partition); });
  transaction.commit();
  start_at_ = Clock::time_point::max();
  tell_of_failure();
}

Clock::time_point Subscription::fetched_batch_at() const {
  const bool has_none = (feed_.records().empty() && !has_retries_) || waits_for_room();
  return has_none ? Clock::time_point::max() : fetched_ready_at_;
}

Clock::time_point Subscription::batch_at() const {
  return std::max({batch_at_, retry_at(), has_stored_work() ? Clock::time_point{} : fetched_batch_at()});
}

// One key runs one record at a time. So a partition that has filled the inbox may keep only one program busy, and the others go first.
void Subscription::share_room() {
  if (first_offsets_.size() < 2) return;
  if (auto shares = inbox_->count_shares_if_due()) feed_.note_shares(std::move(*shares));
  feed_.sort_by_shares();
}

// Also chooses its source. New records and those of the inbox take turns, so that neither kind starves the other.
std::size_t Subscription::size_of_batch(std::size_t most) {
  if (!has_stored_work())
    source_ = Batch::Source::kafka;
  else if (fetched_batch_at() > Clock::now())
    source_ = Batch::Source::inbox;
  if (source_ == Batch::Source::inbox) return schemas_.ask_again() ? most : 0;
  if (inbox_) most = std::min(most, inbox_->room());
  if (is_room_scarce()) share_room();
  return are_gaps_noted() ? schemas_.ready(feed_.records(), most) : 0;
}

// A lock that many want is got only by queueing for it. So the record that has met it waits longer, alone in its batch. Not
// each time, as the other subscriptions wait, too.
void Subscription::run_batch() {
  const bool queues = blocked_ && blocked_->may_queue && (blocked_->tries <= 2 || blocked_->tries % 10 == 0);
  const std::size_t most = std::min(std::exchange(most_, largest_batch), ceiling_);
  const auto began = Clock::now();
  try {
    const std::size_t ready = size_of_batch(queues ? 1 : most);
    if (ready == 0) {
      const bool was_of_inbox = std::exchange(source_, Batch::Source::kafka) == Batch::Source::inbox;
      (was_of_inbox ? batch_at_ : fetched_ready_at_) = schemas_.next();
      most_ = most;
      return;
    }
    act_on(Batch(definition, feed_.records(), ready, inbox_.get(), source_).run(queues ? 200ms : 20ms));
    if (Clock::now() < began + 1s) ceiling_ = std::min(2 * ceiling_, largest_batch);
    forget_error();
    fill();  // librdkafka wakes us only for a queue that was empty
  } catch (const pg::ErrorInFlight&) {
    back_off();
    if (Clock::now() > began + 1s) slow_down(Clock::now() - began);
  }
}

bool Subscription::are_gaps_noted() {
  if (!definition.is_mirror || !feed_.gap_after_ms) return true;
  if (!gaps_.note(*feed_.gap_after_ms, asking_client()->consumer().handle())) return false;
  feed_.gap_after_ms.reset();
  return true;
}

// A batch that has run into its timeout has held up the other subscriptions, so they get a longer time than that. It may just have had
// too many records. So the next batch has one, and only quick batches double that number.
void Subscription::slow_down(Clock::duration failed_after) {
  batch_at_ = Clock::now() + (std::exchange(ceiling_, 1) == 1 ? 4 : 1) * failed_after;
}

void Subscription::act_on(const Batch::Outcome& outcome) {
  switch (outcome.end) {
    case Batch::End::committed:
      // A mirror goes on as long as its dead records leave, and the next answer of Kafka tells whether any is left.
      has_retries_ = outcome.has_retried;
      source_ = source_ == Batch::Source::kafka ? Batch::Source::inbox : Batch::Source::kafka;
      feed_.pop(outcome.count);
      blocked_.reset();
      if (outcome.awaits_description)
        await_description();
      else
        awaits_description_since_.reset();
      break;
    case Batch::End::failed:
      most_ = outcome.count;
      break;
    case Batch::End::waits:
      schemas_.forget_missing();
      feed_.stop(feed_.records().front().partition);
      start_at_ = {};
      blocked_.reset();
      break;
    case Batch::End::blocked:
      give_way();
      break;
    case Batch::End::locked:
      batch_at_ = Clock::now() + 100ms;
      break;
  }
}

// Most descriptions come within a second.
void Subscription::await_description() {
  const auto now = Clock::now();
  if (!awaits_description_since_) awaits_description_since_ = now;
  batch_at_ = now + std::clamp<Clock::duration>((now - *awaits_description_since_) / 8, 50ms, 2s);
}

// Who is in the way takes a look at all locks, so that is asked only after a second.
void Subscription::give_way() {
  Blocked& blocked = blocked_ ? *blocked_ : blocked_.emplace(Blocked{});
  blocked.may_queue = lock_wait::may_queue();
  blocked.tries++;
  blocked.retry.later();
  batch_at_ = blocked.retry.at();
  if (Clock::now() < blocked.since + 1s) return;
  const process::Transaction transaction(false);
  blocked.reason = pg::call([] { return lock_wait::describe(); });
  transaction.commit();
}

}  // namespace outbox::consume
