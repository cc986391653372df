#include "receive/fetch/reader.hpp"

#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "base/shared/shared.hpp"

namespace outbox::consume {

namespace {

constexpr std::chrono::seconds interval{1};
constexpr std::chrono::seconds longest_rest{30};
// The rate of a subscription is 0 only after two answers without a batch.
constexpr int answers_before_rest = 3;

// All readers ask at the same moments, so that their questions go in one request.
Clock::time_point next_round() { return std::chrono::round<std::chrono::seconds>(Clock::now() + interval); }
Clock::time_point next_seldom_round() {
  using TenSeconds = std::chrono::duration<std::int64_t, std::deca>;
  return std::chrono::ceil<TenSeconds>(next_round());
}

}  // namespace

std::string to_json(const Answer& offsets) {
  std::string json;
  const auto add = [&json](const std::string& name, std::int64_t offset) {
    if (offset >= 0) json += ",\"" + name + "\":" + std::to_string(offset);
  };
  for (const kafka::PartitionOffsets& partition : offsets) {
    json += (json.empty() ? "{\"partition\":" : ",{\"partition\":") + std::to_string(partition.partition);
    add("first_offset", partition.first);
    add("end_offset", partition.end);
    add("at_time", partition.at_time);
    add("committed", partition.committed);
    json += '}';
  }
  return '[' + json + ']';
}

void tell_of_failure() {
  if (shared::Database* database = shared::find(MyDatabaseId))
    shared::wake_maintenance(database, shared::told_of_failures);
}

Reader::Reader(Definition wanted, std::shared_ptr<kafka::AskingClient> client)
    : definition(std::move(wanted)), offsets_(std::move(client), definition.topic) {}

void Reader::turn(bool may_ask) {
  if (asks_seldom_ && !may_ask_seldom()) {
    asks_seldom_ = false;
    ask_at_ = std::min(ask_at_, next_round());
  }
  try {
    if (may_ask) take_answer();
    if (may_ask && ask_at_ <= Clock::now()) ask();
    if (retry_at_ <= Clock::now() && work()) forget_error();
  } catch (const pg::ErrorInFlight&) {
    back_off();
  }
}

void Reader::back_off() {
  char text[512];
  pg::error_message(text, sizeof text, nullptr);
  pg::recover(error_ != text);
  error_ = text;
  retry_at_ = Clock::now() + interval;
}

Clock::time_point Reader::next() const {
  return offsets_.has_answer() ? Clock::time_point{} : std::min(ask_at_, std::max(next_work(), retry_at_));
}

void Reader::note_stored_state(const std::string& state) {
  if (std::exchange(stored_state_, state) == state) return;
  rests_until_ = {};
  idle_answers_ = std::min(idle_answers_, 1);  // The question that is under way may have older positions.
}

void Reader::request_ends(std::uint64_t request) {
  if (request <= std::max(request_, asked_request_)) return;
  request_ = request;
  if (ask_at_ != Clock::time_point::max()) ask_soon();
}

bool Reader::store_ends() {
  static pg::Statement note{"SELECT outbox._note_ends($1::uuid, $2, $3::jsonb)"};
  const std::string answer = to_json(last_answer_);
  const uint64 request = std::exchange(answered_request_, 0);
  pg::call([&] { note(definition.version.c_str(), request, answer.c_str()); });
  return !last_answer_.empty() && std::ranges::all_of(last_answer_, [](const auto& one) { return one.end >= 0; });
}

std::optional<Reader::Ends> Reader::known_ends() const {
  if (!are_ends_accepted_ || std::ranges::any_of(last_answer_, [](const auto& one) { return one.end < 0; }))
    return std::nullopt;
  return Ends{answer_asked_at_, last_answer_};
}

void Reader::ask() {
  asks_seldom_ = false;
  ask_at_ = next_round();
  if (rests_until_ <= Clock::now()) {
    const process::Transaction transaction(true);
    times_ = question();
    transaction.commit();
  }
  asked_request_ = std::exchange(request_, 0);
  asked_at_ = GetCurrentTimestamp();
  offsets_.ask(times_);
  ask_at_ = Clock::time_point::max();
}

void Reader::take_answer() {
  std::optional<Answer> answer = offsets_.answer();
  if (!answer) return;
  ask_at_ = request_ != 0 ? Clock::now() : next_round();
  const kafka::Health now = health();
  const bool is_news = *answer != last_answer_ || now.reason != last_reason_;
  const std::uint64_t request = std::exchange(asked_request_, 0);
  State state = State::idle;
  if (is_news || (request != 0 && stored_state_.empty()) || rests_until_ <= Clock::now()) {
    are_ends_accepted_ = false;
    const int before = std::exchange(idle_answers_, 0);
    rests_until_ = {};
    last_answer_ = std::move(*answer);
    last_reason_ = now.reason;
    const process::Transaction transaction(true);
    state = note(last_answer_, now);
    transaction.commit();
    if (state == State::idle) idle_answers_ = is_news ? 1 : std::min(before + 1, answers_before_rest);
    if (idle_answers_ == answers_before_rest)
      rests_until_ = stored_state_.empty() ? Clock::now() + longest_rest : Clock::time_point::max();
  }
  answer_asked_at_ = asked_at_;
  answered_request_ = are_ends_accepted_ ? request : 0;
  asks_seldom_ = Clock::now() < std::min(rests_until_, ask_at_) && now.code == Code::none && !stored_state_.empty() &&
                 may_ask_seldom();
  if (asks_seldom_) ask_at_ = next_seldom_round();
  if (state == State::stalled || now.code != Code::none) tell_of_failure();
}

// Our own texts are in the database's encoding, and Kafka's are made to fit any.
kafka::Health Reader::health() const {
  if (definition.code != Code::none) return {kafka::Health::State::unconfigured, definition.code, definition.reason};
  if (!error_.empty()) return {kafka::Health::State::backing_off, Code::error, error_};
  kafka::Health found = offsets_.health();
  if (found.code == Code::none) found = trouble_of_work();
  if (found.code == Code::lock_wait) return found;
  std::ranges::replace_if(
      found.reason, [](char c) { return IS_HIGHBIT_SET(c); }, '?');
  return found;
}

}  // namespace outbox::consume
