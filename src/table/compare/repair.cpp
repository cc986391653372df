// CALL outbox.repair(): finds the keys that differ, and sends each as it is now, in steps that commit. Server code.
//
// A row is sent under its own lock (table/capture/send/current_row.hpp). A key without a row has no lock, and an INSERT
// of it may be open, whose message would come before our tombstone. So deletes are sent under a SHARE lock of the
// table, which is held briefly and gives way.
#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/send/current_row.hpp"
#include "table/capture/send/send.hpp"
#include "table/capture/state.hpp"
#include "table/compare/differences.hpp"
#include "table/compare/unasked.hpp"
#include "table/compare/work_list.hpp"
#include "write/schema/convert.hpp"

namespace outbox::compare {

namespace {

using capture::call_state;
using capture::CurrentRows;
using Found = CurrentRows::Found;

// A column of text reads any key, also the one that the format debezium has made of it before.
bool is_of_debezium(const capture::Definition& definition, Datum key) {
  return !definition.has_json_key() &&
         pg::view_of(key).starts_with(psprintf("{\"%s\":", static_cast<char*>(linitial(definition.key))));
}

// Whether a column of text or bytes may have read a key of another format as its value.
bool may_be_of_other_format(const capture::Definition& definition, Datum key) {
  const std::string_view bytes = pg::view_of(key);
  return !definition.has_json_key() && !schema::of_topic(definition.topic, schema::Part::key) &&
         (bytes.starts_with("{\"") || schema::id_in(bytes) != 0);
}

// Deletes the key that `rows` has just not found, in the form that the table makes now.
void send_removal_in_present_form(CurrentRows& rows) {
  const schema::Encoded key = schema::encode(rows.table().definition().topic, schema::Part::key,
                                             rows.table().key_of(rows.row()).value, schema::Form::unknown);
  if (!key.misfit) capture::send_removal(rows.table(), key.bytes, rows.row());
}

// Sends the tombstone of a key whose bytes no row has. `found` is what CurrentRows::lock() has said of it. False: its row is locked.
//
// Consumers that parse keys take 1.0 and 1.00, or 7 and {"id":7}, for one row, and the records of the two may reach them in any order.
// So a plain tombstone is sent only if no row has an equal key. Any other key is marked as a former one, and those consumers skip it.
// If the row of a former key is gone, they learn that from a second tombstone, in the present form.
bool send_tombstone(CurrentRows& rows, Datum key, Found found, bool may_wait) {
  const capture::Definition& definition = rows.table().definition();
  const bool is_of_present_form = found == Found::none && !is_of_debezium(definition, key);
  if (found == Found::unreadable || (found == Found::none && may_be_of_other_format(definition, key)))
    found = rows.lock_by_former_key(key, may_wait);
  if (found == Found::locked) return false;
  if (found == Found::row || found == Found::equal_row) {
    capture::send_former_key(rows.found_in(), key, rows.row());
  } else if (is_of_present_form) {
    capture::send_removal(rows.table(), key, rows.row());
  } else {
    if (found == Found::none) send_removal_in_present_form(rows);
    capture::send_former_key(rows.table(), key, nullptr);
  }
  return true;
}

class Repair {
 public:
  Repair(Oid table, Occasion occasion, bool deletes)
      : table_(table), name_(capture::name_of(table)), occasion_(occasion), deletes_(deletes) {}
  void close() {
    rows_.close();
    extra_.close();
  }

  // False at the end.
  bool step() {
    if (stage_ == Stage::claim)
      claim();
    else if (stage_ == Stage::compare)
      compare();
    else if (!rows_.are_done())
      send(rows_, RowShareLock);
    else if (deletes_ && !extra_.are_done())
      send(extra_, ShareLock);
    else
      finish();
    return stage_ != Stage::ended;
  }

 private:
  enum class Stage : uint8 { claim, compare, send, ended };

  // For the steps that lock no row.
  void wait_as_a_reader() const {
    if (occasion_ == Occasion::call) capture::set_for_step("lock_timeout", "0");
  }

  void claim() {
    wait_as_a_reader();
    Relation table = relation_open(table_, AccessShareLock);
    const capture::Definition definition = capture::require_own_definition(table, capture::trigger_function());
    capture::require_key(definition);
    refuse_distributed(table_);
    (void)capture::require_unique_index(table, definition.key);
    relation_close(table, NoLock);
    strlcpy(topic_, definition.topic, sizeof topic_);
    if (occasion_ != Occasion::no_cause)
      claimed_at_ = call_state("SELECT outbox._begin_repair($1, $2)", pg::oid_value(table_), deletes_)[0].int8(1);
    stage_ = Stage::compare;
  }

  void take(const Difference& difference) {
    if (difference.kind != Difference::Kind::extra) return rows_.add(difference.key, difference.leaf);
    if (occasion_ != Occasion::call && difference.origin != Origin::own) {
      foreign_keys_++;
      return;
    }
    extra_.add(difference.key);
    of_other_origin_ += difference.origin == Origin::other ? 1 : 0;
  }

  [[nodiscard]] bool may_send(const Compared& compared) const {
    return occasion_ == Occasion::call ||
           call_state("SELECT outbox._judge_comparison($1, $2, $3, $4, $5)", pg::oid_value(table_),
                      occasion_ == Occasion::cause, rows_.count(), extra_.count() + foreign_keys_,
                      std::string_view(compared.newest_id.data()))[0]
               .boolean(1);
  }

  void compare() {
    wait_as_a_reader();
    const TakeDifference take = [](const Difference& found, void* repair) {
      static_cast<Repair*>(repair)->take(found);
    };
    const Compared compared = find_differences(table_, take, this);
    if (deletes_) warn_of_other_origin(name_, topic_, of_other_origin_);
    stage_ = may_send(compared) ? Stage::send : Stage::ended;
  }

  // While we wait for the SHARE lock, writers queue behind us. So they get a moment after each step, and a second after a wait in vain.
  void send(WorkList& keys, LOCKMODE mode) {
    if (mode == ShareLock && deleted_ > 0) capture::pause_steps();
    const char* waits_for = capture::waits_for_backlog();
    if (!waits_for) waits_for = capture::waits_for_lock([&] { send_some(keys, mode); });
    if (timer_.is_due())
      ereport(NOTICE, (errmsg("repair of %s has sent %lld rows and %lld deletes", name_, sent_, deleted_),
                       waits_for ? errdetail("%s", waits_for) : 0));
    if (waits_for) capture::pause_steps(mode == ShareLock ? 1000 : 20);
  }

  void send_some(WorkList& keys, LOCKMODE mode) {
    constexpr int longest_ms = 50;
    capture::require_ownership(table_);
    Relation table = relation_open(table_, mode);
    (void)capture::leaves_of(table, mode);
    CurrentRows rows(table, capture::trigger_function());
    MemoryContext of_key = capture::make_row_context();
    const TimestampTz began = GetCurrentTimestamp();
    Step step;
    keys.begin_step();
    rows.table().send_many([&] {
      for (bool goes_on = true;
           goes_on && step.keys < Min(keys.left(), capture::most_rows()) && step.bytes < capture::most_bytes;) {
        CHECK_FOR_INTERRUPTS();
        const WorkList::Entry next = keys.next();
        MemoryContext before = MemoryContextSwitchTo(of_key);
        goes_on = mode == ShareLock ? send_delete(rows, next, step) : send_row(rows, next, step);
        MemoryContextSwitchTo(before);
        MemoryContextReset(of_key);
        goes_on = goes_on && !TimestampDifferenceExceeds(began, GetCurrentTimestamp(), longest_ms);
      }
    });
    rows.close();
    relation_close(table, NoLock);
    keys.end_step(step.keys);
    (mode == ShareLock ? deleted_ : sent_) += step.sent;
  }

  struct Step {
    int64 keys = 0;
    int64 sent = 0;
    int64 bytes = 0;
  };

  void refuse_key() const {
    ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                    errmsg("the rows of table %s cannot be found by their keys", name_),
                    errdetail("The type of a column of the key does not read back what it writes into a message."),
                    errhint("Send the rows with outbox.backfill(), or capture the table with another key.")));
  }

  // As in a backfill, a step waits for a row only while it has locked none. A row that has gone was deleted with a message of its own.
  bool send_row(CurrentRows& rows, const WorkList::Entry& next, Step& step) const {
    const Found found = rows.lock(next.bytes, CurrentRows::Key::of_either_form, next.leaf, step.keys == 0);
    if (found == Found::locked) return false;
    if (found == Found::unreadable) refuse_key();
    if (found == Found::row) {
      step.bytes += capture::send(rows.found_in(), capture::Operation::read, nullptr, rows.row());
      step.sent++;
    }
    step.keys++;
    return true;
  }

  // A row that has come since was sent with a message of its own.
  bool send_delete(CurrentRows& rows, const WorkList::Entry& next, Step& step) const {
    const Found found = rows.lock(next.bytes, CurrentRows::Key::as_published, InvalidOid, step.keys == 0);
    if (found == Found::locked) return false;
    if (found == Found::unreadable && !rows.reads_all_keys()) refuse_key();
    if (found != Found::row) {
      if (!send_tombstone(rows, next.bytes, found, step.keys == 0)) return false;
      step.sent++;
    }
    step.keys++;
    return true;
  }

  void finish() {
    wait_as_a_reader();
    capture::set_for_step("synchronous_commit", nullptr);
    const bool has_left = occasion_ != Occasion::call || capture::await_outcomes(topic_);
    ereport(NOTICE, (errmsg("repair of %s has sent %lld rows and %lld deletes", name_, sent_, deleted_),
                     has_left ? 0 : errdetail("They may still wait for Kafka; see outbox.workers.")));
    call_state("SELECT outbox._end_repair($1, $2, $3)", pg::oid_value(table_),
               pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(claimed_at_)), extra_.left() + foreign_keys_);
    stage_ = Stage::ended;
  }

  Oid table_;
  const char* name_;
  Occasion occasion_;
  bool deletes_;
  char topic_[256] = "";
  Stage stage_ = Stage::claim;
  TimestampTz claimed_at_ = 0;
  WorkList rows_;
  WorkList extra_;
  long long of_other_origin_ = 0;  // keys in extra_
  int64 foreign_keys_ = 0;         // without a row, which only a person may delete
  long long sent_ = 0;
  long long deleted_ = 0;
  capture::NoticeTimer timer_;
};

Datum repair(PG_FUNCTION_ARGS) {
  require_reader();
  Repair run(capture::begin_steps(fcinfo, "outbox.repair()"), Occasion::call, !PG_ARGISNULL(1) && PG_GETARG_BOOL(1));
  capture::run_and_close(run);
  PG_RETURN_VOID();
}

}  // namespace

void repair_unasked(Oid table, Occasion occasion, bool deletes) {
  Repair run(table, occasion, deletes);
  capture::run_and_close(run);
}

}  // namespace outbox::compare

OUTBOX_SERVER_FUNCTION(outbox_repair, outbox::compare::repair);
