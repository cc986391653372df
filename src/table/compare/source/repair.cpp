#include "table/compare/source/repair.hpp"

#include <charconv>

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/state.hpp"
#include "table/compare/work_list.hpp"
#include "write/schema/convert.hpp"

namespace outbox::compare {

namespace {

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
  SourceRepair(SourceTable& table, Occasion occasion, bool deletes, Judge judge)
      : table_(table), occasion_(occasion), deletes_(deletes), judge_(std::move(judge)) {}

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
    if (occasion_ == Occasion::call) pg::call([] { capture::set_for_step("lock_timeout", "0"); });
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
    if (stage_ == Stage::claim) table_.await_published(table_.topic());
    const relay::Answer begun = table_.ask("begin");
    claimed_at_ = text_in(begun, 0, 0);
    const std::string other = text_in(begun, 0, 1);
    pg::call([&] {
      capture::call_state("SELECT outbox._begin_source_repair($1, $2, $3, $4)", table_.source(), table_.topic(),
                          other.empty() ? nullptr : schema::in_database_encoding(other.c_str()), deletes_);
    });
    stage_ = stage_ == Stage::settle ? Stage::claim : Stage::compare;
  }

  void take(const Difference& found) {
    if (found.kind != Difference::Kind::extra) return rows_.add(found.key);
    if (occasion_ != Occasion::call && found.origin != Origin::own) {
      foreign_keys_++;
      return;
    }
    extra_.add(found.key);
    of_other_origin_ += found.origin == Origin::other ? 1 : 0;
  }

  void compare() {
    const TakeDifference take = [](const Difference& found, void* repair) {
      static_cast<SourceRepair*>(repair)->take(found);
    };
    find_differences(table_, take, this);
    if (deletes_) pg::call([this] { warn_of_other_origin(table_.name(), table_.topic(), of_other_origin_); });
    const bool may_send = occasion_ == Occasion::call || judge_(rows_.count(), extra_.count() + foreign_keys_);
    stage_ = may_send ? Stage::send : Stage::ended;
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
      const bool is_same = present && pg::call([&] { return key_on_topic(table_.topic(), *present); }) == key;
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
      if (process::Errand::current) process::Errand::current->note_lock_wait(done == 0 && PQntuples(answer.get()) > 0);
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
    const bool has_left = occasion_ != Occasion::call || table_.await_for(std::chrono::seconds(10));
    const int64 undeleted = extra_.left() + foreign_keys_;
    const relay::Answer problem = table_.ask("end", '[' + claimed_at_ + ',' + std::to_string(undeleted) + ']');
    const std::string message = text_in(problem, 0, 0);
    const std::string advice = text_in(problem, 0, 1);
    pg::call([&] {
      tell(has_left ? nullptr : "They may still wait at the source; see outbox.sources.");
      capture::call_state("SELECT outbox._end_source_repair($1, $2, $3, $4, $5)", table_.source(), table_.name(),
                          undeleted, schema::in_database_encoding(message.c_str()),
                          schema::in_database_encoding(advice.c_str()));
    });
    stage_ = Stage::ended;
  }

  SourceTable& table_;
  Occasion occasion_;
  bool deletes_;
  Judge judge_;
  Stage stage_ = occasion_ == Occasion::no_cause ? Stage::compare : Stage::settle;
  std::string claimed_at_ = "null";  // as JSON
  WorkList rows_ = pg::call([] { return WorkList(); });
  WorkList extra_ = pg::call([] { return WorkList(); });
  long long of_other_origin_ = 0;  // keys in extra_
  int64 foreign_keys_ = 0;         // without a row, which only a person may delete
  long long sent_ = 0;
  long long deleted_ = 0;
  capture::NoticeTimer timer_;
};

}  // namespace

void repair(SourceTable& table, Occasion occasion, bool deletes, Judge judge) {
  SourceRepair run(table, occasion, deletes, std::move(judge));
  pg::call([&run] { capture::run_and_close(run); });
}

}  // namespace outbox::compare
