#include "managed/relay/meeting.hpp"

#include <algorithm>
#include <array>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "base/shared/sources.hpp"
#include "managed/relay/inbox/protocol.hpp"

namespace outbox::relay {

namespace {

// The first keys of the advisory locks, which managed/source/ranks.sql reads too. The second keys are 1 for the source, a
// Rank::key(), the key of a topic, and a place in shown_codes, from 1.
enum LockKind : std::int32_t {
  lock_of_source = 1869968482,
  lock_of_rank,
  lock_of_unreadable = 1869968485,
  lock_of_code = 1869968487
};
constexpr std::array shown_codes{Code::copy, Code::other_cluster, Code::waiting_for_standby, Code::standby_gone,
                                 Code::standby_unseen};

constexpr int most_locks = 10'000;

// This may be a session's first request after the greeting, so it sets the search_path for all others. The server ends the
// session of a relay that is frozen or cut off, or the others would leave the source to it.
Request session_request(int timeout_ms) {
  return {
      "SELECT pg_catalog.has_table_privilege('pg_catalog.pg_locks', 'SELECT') "
      "AND pg_catalog.has_table_privilege('pg_catalog.pg_stat_activity', 'SELECT') "
      "FROM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', false) AS path, "
      "pg_catalog.set_config('idle_session_timeout', $1, false) AS idle, "
      "pg_catalog.set_config('tcp_user_timeout', $1, false) AS silent",
      {{std::to_string(timeout_ms)}}};
}

// The source lists its subscriptions only for the name of the relay that has it. With that name in the setting, it does not
// take this session for the one that reads Kafka.
Request topics_request(const std::string& holder) {
  return {"SELECT topic FROM outbox._list_subscriptions(set_config('outbox_source.reader', $1, true), 0)", {{holder}}};
}

Request admission_request(const Definition& source, std::int32_t reached, bool fetches) {
  return {
      "SELECT * FROM outbox._admit($1, $2, $3, $4)",
      {{source.relay}, {source.address()}, unless_empty(reached != 0 ? std::to_string(reached) : ""), flag(fetches)}};
}

// Everybody can take an advisory lock, so a rank counts only if its session has the mark of outbox.grant_relay().
const char* locks_query(bool looks) {
  const auto with = [](const std::string& others) {
    return new std::string(R"(
      SELECT others.*
      FROM (SELECT count(CASE WHEN kind > 0 THEN pg_try_advisory_lock_shared(kind, key)
                              ELSE pg_advisory_unlock_shared(-kind, key) END)
            FROM unnest($1::integer[], $2::integer[]) AS change (kind, key)) AS changed
      LEFT JOIN ()" + others +
                           ") AS others ON true");
  };
  static const std::string* const blind = with("SELECT NULL, NULL, NULL");
  static const std::string* const looking = with(R"(
      SELECT pid, classid, objid
      FROM pg_locks JOIN pg_stat_activity USING (pid)
      WHERE locktype = 'advisory' AND granted AND objsubid = 2 AND datname = current_database()
        AND pid <> pg_backend_pid() AND classid BETWEEN 1869968482 AND 1869968485
        AND (classid = 1869968482
             OR has_column_privilege(usesysid, to_regclass('outbox._relay'), 'one_row', 'REFERENCES')))");
  return (looks ? looking : blind)->c_str();
}

// Server code.
bool may_read(const char* source, const char* topic) {
  static pg::Statement select{"SELECT topic IS NOT NULL FROM outbox._reading_for($1, '', convert_to($2, 'UTF8'))"};
  return select(source, topic)[0].boolean(1);
}

}  // namespace

bool Meeting::note_holder(const std::string& name, bool is_this_session) {
  if (name == holder_name_ && is_this_session == has_source_) return false;
  holder_name_ = name;
  has_source_ = is_this_session;
  may_show_ = true;
  next_ = whole_at_ = {};
  return true;
}

// This relay is admitted once more before its first fetch, since another one may have given the source a cluster meanwhile.
void Meeting::note_fetching() {
  is_fetching_ = true;
  admitted_with_.reset();
  meet_briefly();
}

void Meeting::note_code(Code code) {
  const auto* found = std::ranges::find(shown_codes, code);
  const auto place = static_cast<std::int32_t>(found == shown_codes.end() ? 0 : found - shown_codes.begin() + 1);
  if (std::exchange(code_, place) != place) meet_briefly();
}

// pg_locks stops all lockers of the server for a moment. So a relay that fetches and that nobody can outrank does not read it.
Meeting::Step Meeting::next_step() const {
  if (!is_set_up_) return Step::session;
  if (step_ < Step::topics && is_whole_ && !holder_name_.empty()) return Step::topics;
  if (step_ < Step::admission && (is_whole_ || admitted_with_ != reached_)) return Step::admission;
  return is_unrivalled() && shown_ == own_locks() ? Step::none : Step::locks;
}

std::optional<Request> Meeting::request(const Rules& rules) {
  if (step_ == Step::none) is_whole_ = whole_at_ <= Clock::now();
  own_.unusable_rules = rules.unusable();
  own_.first_unusable = rules.first_unusable();
  rank();
  step_ = next_step();
  if (step_ == Step::session) return session_request(source_.timeout_ms);
  if (step_ == Step::topics) return topics_request(holder_name_);
  if (step_ == Step::admission) return admission_request(source_, admitted_with_.emplace(reached_), is_fetching_);
  if (step_ == Step::locks) return locks_request();
  peers_.clear();
  finish();
  return std::nullopt;
}

bool Meeting::take(const Answer& answer) {
  if (step_ == Step::session) {
    is_blind_ = Fields(answer, 0, 1).integer(1) == 0;
    is_set_up_ = true;
  } else if (step_ == Step::topics) {
    take_topics(answer);
  } else if (step_ == Step::admission) {
    Fields fields(answer, 0, 2);
    memory_.cluster = static_cast<std::int32_t>(fields.integer(4));
    memory_.is_copy = fields.integer(1) != 0;
  }
  if (step_ != Step::locks) return false;
  take_locks(answer);
  rank();
  finish();
  return true;
}

// A brief meeting of an unrivalled relay makes no request, unless its rank has changed.
void Meeting::finish() {
  const auto now = Clock::now();
  const std::chrono::milliseconds timeout(source_.timeout_ms);
  step_ = Step::none;
  if (is_whole_) whole_at_ = now + (is_unrivalled() ? timeout : timeout / 3);
  next_ = std::min(whole_at_, now + timeout / 3);
}

void Meeting::rank() {
  const shared::ReachedKafka reached = shared::reached_kafka();
  reached_ = reached.key();
  if (memory_.is_copy || (memory_.cluster != 0 && reached_ != 0 && reached_ != memory_.cluster))
    own_.kafka = Kafka::barred;
  else
    own_.kafka = reached.is_up ? Kafka::reached : Kafka::away;
  own_.cluster = printable(reached.cluster);
  own_.is_of_copy = memory_.is_copy;
  own_.unreadable = memory_.unreadable;
}

void Meeting::take_topics(const Answer& answer) {
  std::set<std::string> topics;
  for (int row = 0; row < std::min(PQntuples(answer.get()), most_subscriptions); row++) {
    Fields fields(answer, row, 1);
    if (fields.is_null()) return;  // Another relay has taken the source meanwhile.
    topics.insert(printable(fields.bytes().value_or("").substr(0, 249)));
  }
  memory_.unreadable.clear();
  has_found_topics_ = !topics.empty();
  if (topics.empty()) return;
  const process::Transaction transaction(true);
  for (const std::string& topic : topics)
    if (!pg::call([&] { return may_read(source_.name.c_str(), topic.c_str()); }))
      memory_.unreadable[shared::key_of(topic)] = topic;
  transaction.commit();
}

Meeting::Locks Meeting::own_locks() const {
  if (!may_show_) return {};
  Locks locks{{lock_of_rank, own_.rank().key()}};
  if (code_ != 0) locks.emplace(lock_of_code, code_);
  for (const auto& [key, topic] : own_.unreadable) locks.emplace(lock_of_unreadable, key);
  return locks;
}

Request Meeting::locks_request() {
  const Locks before = std::exchange(shown_, own_locks());
  ArrayWriter kinds(Type::integer);
  ArrayWriter keys(Type::integer);
  const auto add = [&](const Locks& locks, const Locks& but, int sign) {
    for (const auto& lock : locks) {
      if (but.contains(lock)) continue;
      kinds.add_integer(sign * lock.first);
      keys.add_integer(lock.second);
    }
  };
  add(shown_, before, 1);
  add(before, shown_, -1);
  return {locks_query(!is_blind_ && !is_unrivalled()), {kinds.finish(), keys.finish()}};
}

void Meeting::take_locks(const Answer& answer) {
  peers_.clear();
  for (int row = 0; row < std::clamp(PQntuples(answer.get()), 1, most_locks); row++) {
    Fields fields(answer, row, 3);
    if (fields.is_null()) break;
    Peer& peer = peers_[fields.integer(4)];
    const std::int64_t kind = fields.integer(4);
    const auto key = static_cast<std::int32_t>(fields.integer(4));
    peer.has_source |= kind == lock_of_source && key == 1;
    peer.is_ranked |= kind == lock_of_rank;
    if (kind == lock_of_rank) peer.rank = Rank::of_key(key);
    if (kind == lock_of_unreadable) peer.unreadable.insert(key);
  }
  may_show_ |= !holder();
}

const Peer* Meeting::holder() const {
  const auto found = std::ranges::find_if(peers_, [](const auto& entry) { return entry.second.has_source; });
  return found != peers_.end() ? &found->second : nullptr;
}

std::map<std::int64_t, Peer> Meeting::fitter() const {
  std::map<std::int64_t, Peer> found;
  for (const auto& entry : peers_)
    if (own_.is_outranked_by(entry.second)) found.insert(entry);
  return found;
}

}  // namespace outbox::relay
