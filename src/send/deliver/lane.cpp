#include "send/deliver/lane.hpp"

#include <algorithm>

#include "write/topic/rule.hpp"

namespace outbox::deliver {

namespace {

// Longer than a busy broker needs for an answer, since reading past a late message costs memory.
constexpr std::chrono::milliseconds late_after{100};

bool is_lax(std::string_view topic) { return topic::rule_of(topic).order == topic::Order::lax; }

}  // namespace

Lane::Lane(std::int32_t lane, message::Route to, message::Cursor cursor, shared::Database* database,
           std::uint32_t worker, DeadKeys* dead)
    : number(lane),
      route(std::move(to)),
      database_(database),
      counters_(shared::lane_at(database, lane)),
      windows_(lane, std::move(cursor), counters_),
      progress_(dead),
      parking_(dead, is_lax),
      crash_check_(counters_) {
  // The lane's last owner has counted, and that still tells how much waits, until we have counted ourselves.
  pg_atomic_write_u32(&counters_->counted, 0);
  pg_atomic_write_u64(&counters_->oldest, 0);
  pg_atomic_write_u32(&counters_->worker_pid, static_cast<std::uint32_t>(MyProcPid));
  pg_atomic_write_u32(&counters_->worker, worker);
  pg_memory_barrier();
}

Lane::~Lane() {
  if (quiet() && sent_again_.empty())
    crash_check_.release_cleanly();
  else
    shared::note_doubt(database_, handed_up_to_);
  pg_atomic_write_u32(&counters_->counted, 0);
  pg_atomic_write_u32(&counters_->worker_pid, 0);
  pg_atomic_write_u32(&counters_->worker, 0);
}

std::unique_ptr<claim::Batch> Lane::read(const Moment& moment, const claim::Budget& budget) {
  std::unique_ptr<claim::Batch> batch = windows_.read(moment, budget);
  if (batch) return batch;
  windows_.close_finished();
  tell_sync();
  show_oldest();
  return nullptr;
}

void Lane::expect(claim::Batch* batch) {
  if (batch->again) {
    sent_again_.push_back(batch);
    return;
  }
  if (sent_.empty()) late_at_ = std::chrono::steady_clock::now() + late_after;
  sent_.push_back(batch);
  show_oldest();
}

void Lane::take(claim::Batch& batch, const publish::Outcome& outcome) {
  using Kind = publish::Outcome::Kind;
  const std::size_t index = batch.index_of(outcome.ticket);
  const publish::Record& record = batch.records[index];
  claim::Origin& origin = batch.origins[index];
  if (origin.fate != claim::Origin::Fate::open) return;
  origin.partition = outcome.partition;
  origin.offset = outcome.offset;
  if (outcome.overtaken_by > 0) progress_.changes().overtaken[std::string(record.topic)] += outcome.overtaken_by;
  if (outcome.repeats > 0) pg_atomic_fetch_add_u64(&counters_->repeated, outcome.repeats);
  // The publisher may have given up a producer that had the message. A parked one counts each sending as a repeat.
  const bool was_sent_twice = outcome.repeats > (batch.again ? 1U : 0U);
  if (outcome.kind != Kind::published && (was_sent_twice || publish::is_stuck(outcome.error_code)))
    shared::note_doubt(database_, origin.id);
  if (outcome.kind == Kind::published) {
    origin.fate = claim::Origin::Fate::published;
    batch.any_acknowledged = true;
    uncounted_.published++;
    uncounted_.bytes += origin.bytes;
  } else if (outcome.kind == Kind::refused) {
    origin.fate = claim::Origin::Fate::dead;
    pg_atomic_fetch_add_u64(&counters_->failures, 1);
    progress_.note_dead(origin.id, record);
  }
  if (batch.again) return take_again(batch, index, outcome);
  if (outcome.kind == Kind::refused) {
    progress_.note_refused(record, origin, outcome);
  } else if (outcome.kind != Kind::published) {
    if (outcome.kind == Kind::refusing) progress_.note_refusing(record, outcome);
    return park(batch, index);
  }
  uncounted_.outcomes++;
}

// A batch of parked messages is done when all have an outcome: what became of them stands in the changes.
void Lane::take_again(claim::Batch& batch, std::size_t index, const publish::Outcome& outcome) {
  claim::Origin& origin = batch.origins[index];
  const publish::Record& record = batch.records[index];
  if (origin.fate == claim::Origin::Fate::published)
    progress_.published_again(record, origin);
  else if (origin.fate == claim::Origin::Fate::open)
    origin.fate = claim::Origin::Fate::parked;
  parking_.take(record, origin.id, origin.segment, outcome, progress_.changes());
  count_again(batch);
}

void Lane::count_again(claim::Batch& batch) {
  batch.passed++;
  if (batch.done()) std::erase(sent_again_, &batch);
}

void Lane::park_paused(claim::Batch& batch, std::size_t index) {
  const publish::Record& record = batch.records[index];
  if (!parking_.is_paused(record.topic)) parking_.pause(record.topic);
  if (!batch.again) return park(batch, index);
  batch.origins[index].fate = claim::Origin::Fate::parked;
  parking_.put_back(record, batch.origins[index].id, progress_.changes());
  count_again(batch);
}

void Lane::park_refused(claim::Batch& batch, std::size_t index) {
  progress_.forget_refused(batch.origins[index].id);
  pg_atomic_fetch_sub_u64(&counters_->failures, 1);
  uncounted_.outcomes--;  // it was counted when it was refused
  park_paused(batch, index);
}

void Lane::park(claim::Batch& batch, std::size_t index) {
  const publish::Record& record = batch.records[index];
  batch.origins[index].fate = claim::Origin::Fate::parked;
  const std::int64_t id = batch.origins[index].id;
  parking_.park(record, id);
  if (parking_.is_behind_dead(record, id)) progress_.note_behind_dead(id, record);
  uncounted_.outcomes++;
}

void Lane::leave_out(claim::Batch& batch, std::size_t index, claim::Origin::Fate why) {
  claim::Origin& origin = batch.origins[index];
  origin.fate = why;
  if (!batch.again) {
    uncounted_.outcomes++;
    return;
  }
  if (why == claim::Origin::Fate::lapsed) progress_.changes().lapsed.push_back({origin.id, origin.message_id});
  parking_.leave_out(batch.records[index], origin.id, progress_.changes());
  count_again(batch);
}

void Lane::count() {
  const Uncounted counts = std::exchange(uncounted_, {});
  pg_atomic_fetch_add_u64(&counters_->published, counts.published);
  pg_atomic_fetch_add_u64(&counters_->unwritten, counts.published);
  pg_atomic_fetch_add_u64(&counters_->bytes, counts.bytes);
  pg_atomic_fetch_sub_u64(&counters_->unacknowledged, counts.outcomes);
}

void Lane::advance() {
  const auto now = std::chrono::steady_clock::now();
  count();
  while (!sent_.empty()) {
    claim::Batch& batch = *sent_.front();
    while (!batch.done() && batch.origins[batch.passed].fate != claim::Origin::Fate::open) {
      progress_.pass(batch.records[batch.passed], batch.origins[batch.passed]);
      windows_.pass(batch.origins[batch.passed]);
      batch.passed++;
      late_at_ = now + late_after;
    }
    if (!batch.done()) break;
    sent_.pop_front();
  }
  windows_.close_finished();
  tell_sync();
  show_oldest();
}

void Lane::written(std::int64_t seq, const retry::Written& written) {
  windows_.written(seq);
  pg_atomic_fetch_sub_u64(&counters_->unwritten, progress_.receipts());
  if (progress_.receipts() > 0)
    pg_atomic_write_u64(&counters_->last_published_at, static_cast<std::uint64_t>(GetCurrentTimestamp()));
  const retry::Changes& changes = progress_.changes();
  pg_atomic_fetch_add_u64(&counters_->parked, std::ssize(changes.parked));
  if (!changes.refusing.empty() || !changes.failed.empty() || written.topic_row_locked) parking_.schedule_wanted = true;
  for (const std::string& topic : written.exhausted) parking_.set_exhausted(topic, true);
  add_dead(written);
  parking_.written();
  progress_.written();
  tell_sync();
}

void Lane::add_dead(const retry::Written& written) {
  progress_.add_dead(written.blocked);
  pg_atomic_fetch_add_u64(&counters_->failures, static_cast<std::int64_t>(written.dead));
}

Load Lane::load() const {
  Load load;
  for (const claim::Batch* batch : sent_) load.add(*batch);
  for (const claim::Batch* batch : sent_again_) load.add(*batch);
  return load;
}

Load Lane::unanswered() const {
  Load load;
  for (auto at = sent_.rbegin(); at != sent_.rend() && !(*at)->any_acknowledged; ++at) load.add(**at);
  for (const claim::Batch* batch : sent_again_) load.add(*batch);
  return load;
}

std::unordered_set<std::string_view> Lane::unwritten_topics() const {
  std::unordered_set<std::string_view> topics;
  std::string_view last;
  const auto add = [&](std::string_view topic) {
    if (topic != last) topics.insert(last = topic);
  };
  for (const retry::Parked& parked : progress_.changes().parked) add(parked.topic);
  for (const claim::Batch* batch : sent_)
    for (std::size_t i = batch->passed; i < batch->records.size(); i++)
      if (batch->origins[i].fate == claim::Origin::Fate::open || batch->origins[i].fate == claim::Origin::Fate::parked)
        add(batch->records[i].topic);
  return topics;
}

void Lane::show_trouble(const std::string& trouble) {
  if (trouble == trouble_) return;
  trouble_ = trouble;
  shared::set_lane_trouble(counters_, trouble.c_str());
}

void Lane::show_oldest() {
  const std::int64_t oldest =
      sent_.empty() ? windows_.oldest_unread() : sent_.front()->origins[sent_.front()->passed].enqueued_at;
  pg_atomic_write_u64(&counters_->oldest, static_cast<std::uint64_t>(oldest));
}

// For outbox.drain(), which waits until the cursor is written, too.
void Lane::tell_sync() {
  if (progress_.moved() || sync_told_ >= windows_.sync_reached()) return;
  sync_told_ = windows_.sync_reached();
  pg_atomic_write_u64(&counters_->completed_sync, sync_told_);
}

}  // namespace outbox::deliver
