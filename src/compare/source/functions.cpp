// outbox.verify_source_table() and CALL outbox.repair_source_table(). C++ code.
//
// A repair only tells the source which keys differ. The source looks at each row again, under its lock, and stores an ordinary message. So
// neither a crash of either side nor another relay can put these messages out of order with the application's.
#include <charconv>

#include "capture/backfill/steps.hpp"
#include "capture/state.hpp"
#include "compare/source/table.hpp"
#include "compare/tally.hpp"
#include "compare/work_list.hpp"
#include "pg/error.hpp"
#include "pg/text.hpp"
#include "schema/convert.hpp"

namespace outbox::compare {

namespace {

Datum verify_source_table(PG_FUNCTION_ARGS) {
  SourceTable table(fcinfo);
  Tally tally;
  const TakeDifference add = [](const Difference& found, void* to) {
    static_cast<Tally*>(to)->add(found.kind, found.key);
  };
  const int64 rows = table.compare(add, &tally);
  return pg::call([&] { return tally.result(fcinfo, rows); });
}

// The JSON that PostgreSQL reads as this bytea.
std::string as_bytea(std::optional<std::string_view> bytes) {
  if (!bytes) return "null";
  std::string hex(2 * bytes->size(), '0');
  hex_encode(bytes->data(), bytes->size(), hex.data());
  return R"("\\x)" + hex + '"';
}

// `members` gives those of the object for one key.
template <class F>
std::string array_for(const std::vector<std::string>& keys, F members) {
  std::string json;
  for (const std::string& key : keys) json.append(json.empty() ? "[{" : ",{").append(members(key)).append("}");
  return json + ']';
}

std::int64_t count_in(const relay::Answer& answer, int column) {
  const std::string_view digits = field_of(answer, 0, column).value_or("");
  std::uint32_t count = 0;
  std::from_chars(digits.data(), digits.data() + digits.size(), count);
  return count;
}

class SourceRepair {
 public:
  SourceRepair(SourceTable& table, bool deletes) : table_(table), topic_(table.describe().topic), deletes_(deletes) {}

  // These two are server code.
  bool step() {
    pg::enter([this] { take_step(); });
    return stage_ != Stage::ended;
  }
  void close() {
    rows_.close();
    extra_.close();
  }

 private:
  enum class Stage : uint8 { settle, claim, compare, send, ended };

  void take_step() {
    pg::call([] { capture::set_for_step("lock_timeout", "0"); });
    if (stage_ == Stage::settle || stage_ == Stage::claim)
      claim();
    else if (stage_ == Stage::compare)
      compare();
    else if (!rows_.are_done())
      sent_ += send_some(rows_);
    else if (deletes_ && !extra_.are_done())
      deleted_ += send_some(extra_);
    else
      finish();
  }

  // Runs twice. Dead letters are settled first, since later messages of their keys may wait for them. The source notes a dead letter when
  // the relay tells it of that, so only the claim after the wait has all differences.
  void claim() {
    if (stage_ == Stage::claim) table_.await_published(topic_.c_str());
    const relay::Answer begun = table_.ask("begin");
    claimed_at_ = text_in(begun, 0, 0);
    const std::string other = text_in(begun, 0, 1);
    pg::call([&] {
      capture::call_state("SELECT outbox._begin_source_repair($1, $2, $3, $4)", table_.source(), topic_.c_str(),
                          other.empty() ? nullptr : schema::in_database_encoding(other.c_str()), deletes_);
    });
    stage_ = stage_ == Stage::settle ? Stage::claim : Stage::compare;
  }

  void compare() {
    const TakeDifference take = [](const Difference& found, void* repair) {
      auto* self = static_cast<SourceRepair*>(repair);
      (found.kind == Difference::Kind::extra ? self->extra_ : self->rows_).add(found.key);
      self->of_other_origin_ += found.origin == Origin::other ? 1 : 0;
    };
    table_.compare(take, this);
    if (deletes_) pg::call([this] { warn_of_other_origin(table_.name(), topic_.c_str(), of_other_origin_); });
    stage_ = Stage::send;
  }

  // Only the source can read a key, and only the relay knows the schemas with which it was and would be encoded.
  std::string entries_to_delete(const std::vector<std::string>& keys) {
    const relay::Answer forms = table_.ask("forms", array_for(keys, [](const std::string& key) {
                                             const auto decoded = pg::call([&key] { return schema::try_decode(key); });
                                             return R"("key":)" + as_bytea(decoded.value_or(key)) +
                                                    R"(,"is_decoded":)" + (decoded ? "true" : "false");
                                           }));
    return array_for(keys, [&](const std::string& key) {
      const auto present = field_of(forms, static_cast<int>(&key - keys.data()), 0);
      const bool is_same = present && pg::call([&] { return key_on_topic(topic_.c_str(), *present); }) == key;
      return R"("key":)" + as_bytea(present) + R"(,"on_topic":)" + as_bytea(key) + R"(,"is_former":)" +
             (is_same ? "false" : "true");
    });
  }

  // Returns how many messages were sent. Writers queue behind the lock that deletes need, so they get a moment after each step.
  std::int64_t send_some(WorkList& list) {
    constexpr int64 most_keys = 250;
    std::vector<std::string> keys(std::min(list.left(), most_keys));
    pg::call([&list] { list.begin_step(); });
    for (std::string& key : keys) key = pg::call([&list] { return pg::view_of(list.next().bytes); });
    const bool deletes = &list == &extra_;
    const auto of_row = [](const std::string& key) { return R"("key":)" + as_bytea(key); };
    const relay::Answer answer =
        deletes ? table_.ask("delete", entries_to_delete(keys)) : table_.ask("send", array_for(keys, of_row));
    const int64 done = std::min<int64>(count_in(answer, 0), std::ssize(keys));
    pg::call([&] {
      list.end_step(done);
      if (timer_.is_due()) tell(done == 0 ? "It waits for a lock at the source, or for its backlog." : nullptr);
      if (deletes || done == 0) capture::pause_steps(done == 0 ? 500 : 20);
    });
    return count_in(answer, 1);
  }

  // Server code.
  void tell(const char* detail) const {
    ereport(NOTICE, (errmsg("repair of %s has sent %lld rows and %lld deletes", table_.name(), sent_, deleted_),
                     detail ? errdetail("%s", detail) : 0));
  }

  void finish() {
    const bool has_left = table_.await_for(topic_.c_str(), std::chrono::seconds(10));
    const relay::Answer problem = table_.ask("end", '[' + claimed_at_ + ',' + std::to_string(extra_.left()) + ']');
    const std::string message = text_in(problem, 0, 0);
    const std::string advice = text_in(problem, 0, 1);
    pg::call([&] {
      tell(has_left ? nullptr : "They may still wait at the source; see outbox.sources.");
      capture::call_state("SELECT outbox._end_source_repair($1, $2, $3, $4, $5)", table_.source(), table_.name(),
                          extra_.left(), schema::in_database_encoding(message.c_str()),
                          schema::in_database_encoding(advice.c_str()));
    });
    stage_ = Stage::ended;
  }

  SourceTable& table_;
  std::string topic_;
  bool deletes_;
  Stage stage_ = Stage::settle;
  std::string claimed_at_;  // as JSON
  WorkList rows_ = pg::call([] { return WorkList(); });
  WorkList extra_ = pg::call([] { return WorkList(); });
  long long of_other_origin_ = 0;  // keys in extra_
  long long sent_ = 0;
  long long deleted_ = 0;
  capture::NoticeTimer timer_;
};

Datum repair_source_table(PG_FUNCTION_ARGS) {
  pg::call([fcinfo] {
    constexpr const char* name = "outbox.repair_source_table()";
    capture::require_commits(fcinfo, name, "Send the CALL by itself, with autocommit.");
    PreventCommandIfReadOnly(name);
  });
  SourceTable table(fcinfo);
  SourceRepair run(table, !PG_ARGISNULL(2) && PG_GETARG_BOOL(2));
  pg::call([&run] { capture::run_and_close(run); });
  PG_RETURN_VOID();
}

}  // namespace

}  // namespace outbox::compare

OUTBOX_FUNCTION(outbox_verify_source_table, outbox::compare::verify_source_table);
OUTBOX_FUNCTION(outbox_repair_source_table, outbox::compare::repair_source_table);
