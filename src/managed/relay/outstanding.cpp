#include "managed/relay/outstanding.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "managed/relay/known.hpp"

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

constexpr std::size_t most_appended = 50'000;
// What a message takes in the tables and indexes of the relay, besides its own bytes.
constexpr std::size_t bytes_of_a_row = 300;
constexpr std::size_t rows_at_once = 10'000;

// Those that a cursor has passed without publishing them, and whether each is a dead letter that blocks its key at the source.
// Mostly there is none in their range, and then they are not looked up.
std::unordered_map<std::int64_t, bool> failed_among(const std::vector<Appended>& rows) {
  static pg::Statement any{
      "SELECT FROM outbox._parked p WHERE p.id BETWEEN $1 AND $2 "
      "UNION ALL SELECT FROM outbox._dead_letter d WHERE d.message_id BETWEEN $3 AND $4 LIMIT 1"};
  static pg::Statement select{
      "SELECT p.id, false FROM outbox._parked p WHERE p.id = ANY ($1) "
      "UNION ALL SELECT d.first_id, d.blocks AND NOT outbox._is_topic_paused(d.topic) "
      "FROM outbox._dead_letter d WHERE d.message_id = ANY ($2)"};
  const auto message_id = [](const Appended& row) { return uuid_value(row.message_id); };
  const auto range = std::ranges::minmax_element(rows, {}, &Appended::message_id);
  const pg::Result found = pg::call([&] {
    if (any(rows.front().id, rows.back().id, message_id(*range.min), message_id(*range.max)).count == 0)
      return pg::Result{};
    return select(pg::array(rows, &Appended::id), pg::array(rows, message_id));
  });
  std::unordered_map<std::int64_t, bool> failed;
  for (const pg::Row& row : found) failed[row.int8(1)] |= row.boolean(2);
  return failed;
}

// A withdrawn message is a dead letter before a cursor passes it, and that may wait for Kafka. Its row in this table ends
// when one has, so the snapshot is the one in which the cursors were read.
std::unordered_set<std::int64_t> withdrawn_among(const std::vector<Appended>& rows) {
  const pg::Result found = pg::call([&] {
    if (rows.empty()) return pg::Result{};
    return pg::sql(GetActiveSnapshot(), "SELECT id FROM outbox._withdrawn WHERE id BETWEEN $1 AND $2", rows.front().id,
                   rows.back().id);
  });
  std::unordered_set<std::int64_t> withdrawn;
  for (const pg::Row& row : found) withdrawn.insert(row.int8(1));
  return withdrawn;
}

}  // namespace

OutstandingRow outstanding_of(const SourceRow& row) {
  return {row.id,
          row.message_id,
          row.taken_id.value_or(row.message_id),
          row.enqueued_at,
          hash_of_key(row),
          hash_of_topic(row.topic),
          static_cast<std::uint32_t>(row.size() + bytes_of_a_row),
          row.dead_reason.has_value(),
          row.dead_reason.value_or("").starts_with(blocking_note)};
}

void Outstanding::add(const Appended& row) {
  if (appended_.empty()) poll_at_ = Clock::now() + 20ms;
  appended_.push_back(row);
  bytes_ += row.bytes;
}

void Outstanding::add_slow(const OutstandingRow& row) {
  slow_.push_back(row);
  // A row that waits for a letter of its key says nothing about its topic.
  const bool is_behind_letter = blocked_.is_behind_letter(row.as_blocked());
  may_give_back_ |= is_behind_letter;
  room_.add(row.topic, {1, row.is_done ? 0 : row.bytes}, !row.is_noted_dead && !row.is_done && !is_behind_letter);
  if (row.key_in_order() != 0) slow_keys_[row.key]++;
  if (row.is_noted_dead)
    noted_dead_++;
  else if (oldest_slow_ == 0)
    oldest_slow_ = row.enqueued_at;
}

Clock::time_point Outstanding::next_poll() const {
  return std::min(appended_.empty() ? Clock::time_point::max() : poll_at_, next_round());
}

Clock::time_point Outstanding::next_round() const {
  if (round_.began) return {};
  if (unconfirmed_) return Clock::time_point::max();
  if (is_round_wanted_) return rested_at_;
  return slow_.empty() ? Clock::time_point::max() : round_at_;
}

void Outstanding::poll(const message::Progress& progress) {
  const auto now = Clock::now();
  if (!round_.began && next_round() <= now) {
    round_.began = now;
    is_round_wanted_ = false;
    poll_appended(progress, withdrawn_among(appended_));
  } else if (poll_at_ <= now) {
    poll_appended(progress, {});
  }
  if (round_.began) look_up_slow();
}

void Outstanding::poll_appended(const message::Progress& progress, const std::unordered_set<std::int64_t>& withdrawn) {
  std::vector<Appended> passed;
  std::erase_if(appended_, [&](const Appended& row) {
    if (progress.state(row.segment, row.lane, row.xid, row.id) != message::Progress::State::published &&
        !progress.is_gone(row.segment) && !withdrawn.contains(row.id))
      return false;
    passed.push_back(row);
    return true;
  });
  // Workers write their progress every 20 ms. A look that finds none among many rows means that Kafka is slow or away.
  poll_at_ = Clock::now() + (passed.empty() && !has_room({}) ? 100ms : 20ms);
  if (passed.empty()) return;
  const std::unordered_map<std::int64_t, bool> failed = failed_among(passed);
  for (Appended& row : passed) {
    bytes_ -= row.bytes;
    const auto failure = failed.find(row.id);
    if (failure != failed.end() && failure->second && row.key != 0)
      blocked_.add(row.key, {row.source_id, row.message_id});
    row.is_done = failure == failed.end() && !withdrawn.contains(row.id);
    if (row.is_done) room_.note_published(row.topic);
    if (!row.is_done || slow_keys_.contains(row.key))
      add_slow(row);
    else
      settled_.push_back({row.source_id, row.id_at_source, {}});
  }
}

void Outstanding::look_up_slow() {
  const auto began = Clock::now();
  std::vector<MessageId> ids;
  for (std::size_t i = round_.read; i < slow_.size() && ids.size() < rows_at_once; i++)
    ids.push_back(slow_[i].message_id);
  for (const Known& known : ids.empty() ? std::vector<Known>() : look_up_states(ids)) {
    OutstandingRow row = slow_[round_.read++];
    if (!stays_slow(row, known)) continue;
    round_.awaits_resent |= known.resent;
    if (row.key_in_order() != 0) round_.staying_keys.insert(row.key);
    if (known.state == Known::State::blocking && row.key != 0) {
      const BlockedKeys::Letter letter{row.source_id, row.message_id};
      BlockedKeys::Letter& first = round_.blocking.try_emplace(row.key, letter).first->second;
      if (letter.source_id < first.source_id) first = letter;
    }
    if (!row.is_noted_dead && round_.oldest == 0) round_.oldest = row.enqueued_at;
    slow_[round_.kept++] = row;
  }
  round_.took += Clock::now() - began;
  if (round_.read == slow_.size()) end_round();
}

// A discarded row is noted like a dead one before it is deleted. So it does not wait for the earlier rows of its key, and
// the source learns that the change of a captured table is missing from its topic.
bool Outstanding::stays_slow(OutstandingRow& row, const Known& known) {
  const bool is_discarded = known.state == Known::State::discarded;
  if (!row.is_done && (known.state == Known::State::done || is_discarded)) {
    row.is_done = true;
    room_.remove(row.topic, {0, row.bytes});
  }
  if (known.state == Known::State::new_or_lapsed && !row.is_done)
    throw Trouble(Code::error,
                  "a fetched message has left the relay before its delivery was confirmed; it is fetched again");
  if (known.state == Known::State::dead || known.blocks() || is_discarded) note_dead(row, known);
  if (row.is_done && !round_.staying_keys.contains(row.key_in_order())) {
    settled_.push_back({row.source_id, row.id_at_source, {}, is_discarded});
    noted_dead_ -= row.is_noted_dead ? 1 : 0;
    release_key(row);
    room_.remove(row.topic, {1, 0});
    return false;
  }
  return true;
}

void Outstanding::note_dead(OutstandingRow& row, const Known& known) {
  const bool blocks = known.blocks();
  if (row.is_noted_dead && (row.is_noted_blocking == blocks || row.is_done)) return;
  settled_.push_back({row.source_id, row.id_at_source,
                      std::string(blocks ? blocking_note : "") + (known.reason.empty() ? "no reason" : known.reason)});
  release_key(row);
  noted_dead_ += row.is_noted_dead ? 0 : 1;
  row.is_noted_dead = true;
  row.is_noted_blocking = blocks;
}

// Rounds take a fiftieth of the time. While rows leave, held topics wait for the room, and it may be a fifth.
void Outstanding::end_round() {
  const auto now = Clock::now();
  const bool any_left = round_.kept < slow_.size();
  slow_.resize(round_.kept);
  oldest_slow_ = round_.oldest;
  blocked_.keep_only(round_.blocking);
  may_give_back_ = !round_.blocking.empty();
  awaits_resent_ = round_.awaits_resent;
  rested_at_ = now + std::min<Clock::duration>(4 * round_.took, 1min);
  if (round_.read > 0) round_at_ = now + std::clamp<Clock::duration>(round_.took * (any_left ? 4 : 50), 200ms, 1min);
  unconfirmed_ = {*round_.began, taken_ + settled_.size()};
  round_ = {};
  if (confirmed_ == taken_) confirm_settled();
}

void Outstanding::confirm_settled() {
  confirmed_ = taken_;
  if (!unconfirmed_ || confirmed_ < unconfirmed_->settlements) return;
  noted_until_ = unconfirmed_->began;
  unconfirmed_.reset();
}

void Outstanding::release_key(const OutstandingRow& row) {
  if (const auto found = slow_keys_.find(row.key_in_order()); found != slow_keys_.end() && --found->second == 0)
    slow_keys_.erase(found);
}

std::vector<Settlement> Outstanding::take_settled() {
  const auto end = settled_.begin() + static_cast<std::ptrdiff_t>(std::min(settled_.size(), rows_at_once));
  std::vector<Settlement> taken(std::make_move_iterator(settled_.begin()), std::make_move_iterator(end));
  settled_.erase(settled_.begin(), end);
  taken_ += taken.size();
  return taken;
}

bool Outstanding::has_room(const Limits& limits) const {
  return appended_.size() < most_appended && bytes_ < room_.bytes_on_their_way(limits) && !room_.is_exhausted(limits);
}

std::vector<std::int64_t> Outstanding::source_ids() const {
  std::vector<std::int64_t> ids;
  ids.reserve(appended_.size() + slow_.size());
  for (const OutstandingRow& row : appended_) ids.push_back(row.source_id);
  for (const OutstandingRow& row : slow_) ids.push_back(row.source_id);
  std::ranges::sort(ids);
  return ids;
}

std::int64_t Outstanding::oldest() const {
  if (appended_.empty()) return oldest_slow_;
  return oldest_slow_ == 0 ? appended_.front().enqueued_at : std::min(oldest_slow_, appended_.front().enqueued_at);
}

}  // namespace outbox::relay
