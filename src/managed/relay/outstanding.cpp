#include "managed/relay/outstanding.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "managed/relay/known.hpp"

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

constexpr std::size_t most_appended = 50'000;
constexpr std::size_t most_bytes = 256UL * 1024 * 1024;
constexpr std::size_t rows_at_once = 10'000;

// Those that a cursor has passed without publishing them. Mostly there is none in their range, and then they are not looked up.
std::unordered_set<std::int64_t> failed_among(const std::vector<Appended>& rows) {
  static pg::Statement any{
      "SELECT FROM outbox._parked p WHERE p.id BETWEEN $1 AND $2 "
      "UNION ALL SELECT FROM outbox._dead_letter d WHERE d.message_id BETWEEN $3 AND $4 LIMIT 1"};
  static pg::Statement select{
      "SELECT p.id FROM outbox._parked p WHERE p.id = ANY ($1) "
      "UNION ALL SELECT d.first_id FROM outbox._dead_letter d WHERE d.message_id = ANY ($2)"};
  const auto message_id = [](const Appended& row) { return uuid_value(row.message_id); };
  const auto range = std::ranges::minmax_element(rows, {}, &Appended::message_id);
  const pg::Result found = pg::call([&] {
    if (any(rows.front().id, rows.back().id, message_id(*range.min), message_id(*range.max)).count == 0)
      return pg::Result{};
    return select(pg::array(rows, &Appended::id), pg::array(rows, message_id));
  });
  std::unordered_set<std::int64_t> failed;
  for (const pg::Row& row : found) failed.insert(row.int8(1));
  return failed;
}

}  // namespace

OutstandingRow outstanding_of(const SourceRow& row) {
  const std::hash<std::string_view> hash;
  const bool is_dead = row.dead_reason.has_value();
  return {row.id,
          row.message_id,
          row.taken_id.value_or(row.message_id),
          row.enqueued_at,
          row.key && !is_dead ? (hash(row.topic) * 31 + hash(*row.key)) | 1U : 0,
          is_dead};
}

void Outstanding::add(const Appended& row) {
  if (appended_.empty()) poll_at_ = Clock::now() + 20ms;
  appended_.push_back(row);
  bytes_ += row.bytes;
}

void Outstanding::add_slow(const OutstandingRow& row) {
  slow_.push_back(row);
  if (row.key != 0) slow_keys_[row.key]++;
  if (row.is_noted_dead)
    noted_dead_++;
  else if (oldest_slow_ == 0)
    oldest_slow_ = row.enqueued_at;
}

Clock::time_point Outstanding::next_poll() const {
  return std::min(appended_.empty() ? Clock::time_point::max() : poll_at_,
                  slow_.empty() ? Clock::time_point::max() : round_at_);
}

void Outstanding::poll(const message::Progress& progress) {
  if (!appended_.empty() && poll_at_ <= Clock::now()) poll_appended(progress);
  if (!slow_.empty() && round_at_ <= Clock::now()) look_up_slow();
}

void Outstanding::poll_appended(const message::Progress& progress) {
  std::vector<Appended> passed;
  std::erase_if(appended_, [&](const Appended& row) {
    if (progress.state(row.segment, row.lane, row.xid, row.id) != message::Progress::State::published &&
        !progress.is_gone(row.segment))
      return false;
    passed.push_back(row);
    return true;
  });
  // Workers write their progress every 20 ms. A look that finds none among many rows means that Kafka is slow or away.
  poll_at_ = Clock::now() + (passed.empty() && !has_room() ? 100ms : 20ms);
  if (passed.empty()) return;
  const std::unordered_set<std::int64_t> failed = failed_among(passed);
  for (Appended& row : passed) {
    bytes_ -= row.bytes;
    row.is_done = !failed.contains(row.id);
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
  for (const Known& known : look_up_states(ids)) {
    OutstandingRow row = slow_[round_.read++];
    row.is_done |= known.state == Known::State::done;
    if (known.state == Known::State::new_or_lapsed && !row.is_done)
      throw Trouble(Code::error,
                    "a fetched message has left the relay before its delivery was confirmed; it is fetched again");
    if (row.is_done && !round_.blocked_keys.contains(row.key)) {
      settled_.push_back({row.source_id, row.id_at_source, {}});
      noted_dead_ -= row.is_noted_dead ? 1 : 0;
      release_key(row);
      continue;
    }
    if (known.state == Known::State::dead && !row.is_noted_dead) {
      settled_.push_back({row.source_id, row.id_at_source, known.reason.empty() ? "no reason" : known.reason});
      row.is_noted_dead = true;
      noted_dead_++;
      release_key(row);
    }
    if (row.key != 0) round_.blocked_keys.insert(row.key);
    if (!row.is_noted_dead && round_.oldest == 0) round_.oldest = row.enqueued_at;
    slow_[round_.kept++] = row;
  }
  round_.took += Clock::now() - began;
  if (round_.read == slow_.size()) end_round();
}

void Outstanding::end_round() {
  slow_.resize(round_.kept);
  oldest_slow_ = round_.oldest;
  round_at_ = Clock::now() + std::max<Clock::duration>(200ms, round_.took * 50);
  round_at_ = std::min(round_at_, Clock::now() + 1min);
  round_ = {};
}

void Outstanding::release_key(OutstandingRow& row) {
  if (const auto found = slow_keys_.find(row.key); found != slow_keys_.end() && --found->second == 0)
    slow_keys_.erase(found);
  row.key = 0;
}

std::vector<Settlement> Outstanding::take_settled() {
  const auto end = settled_.begin() + static_cast<std::ptrdiff_t>(std::min(settled_.size(), rows_at_once));
  std::vector<Settlement> taken(std::make_move_iterator(settled_.begin()), std::make_move_iterator(end));
  settled_.erase(settled_.begin(), end);
  return taken;
}

bool Outstanding::has_room() const { return appended_.size() < most_appended && bytes_ < most_bytes; }

std::int64_t Outstanding::oldest() const {
  if (appended_.empty()) return oldest_slow_;
  return oldest_slow_ == 0 ? appended_.front().enqueued_at : std::min(oldest_slow_, appended_.front().enqueued_at);
}

}  // namespace outbox::relay
