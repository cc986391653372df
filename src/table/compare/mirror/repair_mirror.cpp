// CALL outbox.repair_mirror(): compares a mirror, and writes what differs in steps that commit. Server code.
//
// No step must overwrite a row with a record that is older than the mirror's. So an ordinary mirror is held, and its
// positions stand still. The table of a following copy gets whole rows, and a row that its mirror writes meanwhile needs
// no repair. That mirror goes on, and the steps leave those rows out (written.sql).
//
// The steps write as a batch does, with the same rights, triggers and dead records.
#include "base/pg/text.hpp"
#include "operate/readback/whole.hpp"
#include "receive/call/hold.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/state.hpp"
#include "table/compare/mirror/plan.hpp"
#include "table/mirror/mirror.hpp"

namespace outbox::compare {

namespace {

constexpr const char* repair_mirror_name = "outbox.repair_mirror()";

// C++ code. The next entries of a list, as many as one step takes.
std::vector<std::string> next_entries(WorkList& list) {
  const int most_rows = capture::most_rows(200);  // No application writes to a copy, so its steps can be longer.
  std::vector<std::string> entries;
  pg::call([&list] { list.begin_step(); });
  for (std::int64_t bytes = 0;
       std::ssize(entries) < std::min<int64>(list.left(), most_rows) && bytes < capture::most_bytes;)
    bytes += std::ssize(entries.emplace_back(pg::call([&list] { return pg::view_of(list.next().bytes); })));
  return entries;
}

// C++ code. Both return how many entries are done.
std::int64_t remove_some(mirror::Mirror& writer, WorkList& list) {
  const std::vector<std::string> keys = next_entries(list);
  writer.remove_rows(std::vector<std::string_view>(keys.begin(), keys.end()));
  return std::ssize(keys);
}

std::int64_t write_some(mirror::Mirror& writer, WorkList& list) {
  std::string bytes;
  for (const std::string& entry : next_entries(list)) bytes += entry;
  const std::vector<kafka::Record> records = readback::records_in(bytes);
  std::vector<const kafka::Record*> pointers(records.size());
  std::ranges::transform(records, pointers.begin(), [](const kafka::Record& record) { return &record; });
  return static_cast<std::int64_t>(writer.apply(pointers).done);
}

class MirrorRepair {
 public:
  MirrorRepair(Oid table, Occasion occasion, bool deletes)
      : table_(table), name_(capture::name_of(table)), occasion_(occasion), deletes_(deletes) {}
  void close() {
    plan_.records.close();
    plan_.unknown_rows.close();
  }

  // False at the end. Rows are deleted first, which frees their values for the others.
  bool step() {
    if (stage_ == Stage::claim)
      claim();
    else if (stage_ == Stage::retry)
      retry_deletes();
    else if (stage_ == Stage::compare)
      compare();
    else if (stage_ == Stage::release)
      release();
    else if (!plan_.unknown_rows.are_done())
      write(plan_.unknown_rows, remove_some);
    else if (!plan_.records.are_done())
      write(plan_.records, write_some);
    else
      finish();
    return stage_ != Stage::ended;
  }

 private:
  enum class Stage : uint8 { claim, retry, compare, write, release, ended };

  // A seek, or another key, would make the comparison wrong.
  [[nodiscard]] CheckedMirror check(bool for_writing) const {
    const CheckedMirror mirror(table_, repair_mirror_name, for_writing);
    if (strcmp(mirror.version, version_) == 0) return mirror;
    ereport(ERROR,
            (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
             errmsg("mirror \"%s\" was changed during its repair", mirror.subscription),
             errdetail("The rows that were repaired so far stay so."), errhint("Call outbox.repair_mirror() again.")));
    pg_unreachable();
  }

  [[nodiscard]] bool is_described() const {
    constexpr const char* select = "SELECT description IS NOT NULL FROM outbox._described_limits($1)";
    return capture::call_state(select, pg::oid_value(table_))[0].boolean(1);
  }

  void forget_written() const { capture::call_state("SELECT outbox._forget_written($1)", pg::oid_value(table_)); }

  // A step that locks no row of the table can wait as long as any reader would. The follower waits just for the batch that
  // is under way.
  void wait_for_batch() const { capture::set_for_step("lock_timeout", occasion_ == Occasion::call ? nullptr : "1s"); }

  // A batch that meets the lock of a step tries again after 100 ms, and might meet one each time.
  void let_batches_in() {
    constexpr int every_ms = 500;
    constexpr int pause_ms = 150;
    if (holds_ || !TimestampDifferenceExceeds(paused_at_, GetCurrentTimestamp(), every_ms)) return;
    capture::pause_steps(pause_ms);
    paused_at_ = GetCurrentTimestamp();
  }

  void claim() {
    using consume::hold::Kind;
    wait_for_batch();
    const char* subscription = CheckedMirror(table_, repair_mirror_name, false).subscription;
    consume::hold::take(watch_ = consume::hold::tag_of(subscription, Kind::watches));
    holds_ = !is_described();
    if (holds_)
      consume::hold::take(hold_ = consume::hold::tag_of(subscription, Kind::holds));
    else
      forget_written();
    const CheckedMirror mirror(table_, repair_mirror_name, true);
    strlcpy(version_, mirror.version, sizeof version_);
    began_at_ = capture::call_state("SELECT outbox._begin_mirror_repair($1)", mirror.subscription)[0].int8(1);
    stage_ = Stage::retry;
  }

  // The comparison would miss a dead delete whose tombstone Kafka has removed. Dead deletes go first, so that the
  // comparison brings back a row that has a newer record.
  void retry_deletes() {
    const char* waits_for = capture::waits_for_lock([this] {
      std::optional<TimestampTz> next;
      with_writer([&](mirror::Mirror& writer) { next = writer.retry_deletes(retried_until_); });
      if (next)
        retried_until_ = *next;
      else
        stage_ = Stage::compare;
    });
    if (stage_ == Stage::retry && timer_.is_due())
      ereport(NOTICE,
              (errmsg("repair of %s tries dead deletes again", name_), waits_for ? errdetail("%s", waits_for) : 0));
    if (waits_for) capture::pause_steps();
  }

  void compare() {
    capture::set_for_step("lock_timeout", nullptr);
    const CheckedMirror mirror = check(false);
    enter_as_owner([&] { make_plan(mirror, occasion_, deletes_, plan_); });
    stage_ = Stage::write;
  }

  template <class F>
  void with_writer(F body) {
    const CheckedMirror mirror = check(true);
    // The caller is told once of all dead records, at the end.
    const int guc_level = NewGUCNestLevel();
    mirror::set_setting("client_min_messages", "error");
    enter_as_owner([&] {
      const consume::Handler handler = pg::call([&mirror] { return consume::Handler(mirror.handler); });
      mirror::Mirror writer(mirror.subscription, handler, {.batch = std::chrono::milliseconds(100)},
                            mirror::Mirror::For::repair);
      body(writer);
    });
    AtEOXact_GUC(true, guc_level);
  }

  void write(WorkList& list, std::int64_t (*write_some)(mirror::Mirror&, WorkList&)) {
    let_batches_in();
    const char* waits_for = capture::waits_for_lock([&] {
      int64 done = 0;
      with_writer([&](mirror::Mirror& writer) { done = write_some(writer, list); });
      list.end_step(done);
    });
    if (timer_.is_due())
      ereport(NOTICE, (errmsg("repair of %s has %lld rows to go", name_,
                              static_cast<long long>(plan_.unknown_rows.left() + plan_.records.left())),
                       waits_for ? errdetail("%s", waits_for) : 0));
    if (waits_for) capture::pause_steps();
  }

  // Rows that have swapped the values of a unique index are dead records by now, and can be written together.
  void finish() {
    capture::set_for_step("synchronous_commit", nullptr);
    bool has_retried = false;
    (void)capture::waits_for_lock(
        [&] { with_writer([&](mirror::Mirror& writer) { has_retried = writer.retry_dead() > 0; }); });
    if (has_retried) return;
    wait_for_batch();
    const CheckedMirror mirror = check(true);
    ereport(NOTICE, (errmsg("repair of %s has found %lld rows to write and %lld to delete", name_, plan_.rows_to_write,
                            plan_.rows_to_delete + plan_.unknown_rows.count())));
    plan_.extra_keys.store(table_);
    // Nothing else ends a person's answer that rows are to stay.
    if (occasion_ == Occasion::call && deletes_ && plan_.kept_rows == 0)
      capture::call_state("UPDATE outbox._all_copies SET keeps_extra_rows = false WHERE relation = $1",
                          pg::oid_value(table_));
    capture::call_state("SELECT outbox._end_mirror_repair($1, $2, $3, $4, $5, $6, $7)", mirror.subscription,
                        pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(began_at_)), int64{plan_.kept_rows},
                        int64{plan_.lone_records}, plan_.has_tied_keys, plan_.has_truncate,
                        pg::Value(INT8ARRAYOID, plan_.first_offsets));
    // The lock of the subscription keeps batches out until this step has committed.
    if (holds_) consume::hold::release(hold_);
    stage_ = Stage::release;
  }

  void release() {
    if (!holds_) forget_written();
    consume::hold::release(watch_);
    stage_ = Stage::ended;
  }

  Oid table_;
  const char* name_;
  Occasion occasion_;
  bool deletes_;
  Stage stage_ = Stage::claim;
  LOCKTAG watch_{};  // It also keeps a second repair away.
  LOCKTAG hold_{};
  bool holds_ = false;
  TimestampTz paused_at_ = 0;
  char version_[40] = "";
  TimestampTz began_at_ = 0;
  TimestampTz retried_until_ = DT_NOBEGIN;
  Plan plan_;
  capture::NoticeTimer timer_;
};

Datum repair_mirror(PG_FUNCTION_ARGS) {
  (void)CheckedMirror(PG_ARGISNULL(0) ? InvalidOid : PG_GETARG_OID(0), repair_mirror_name, false);
  PreventCommandIfReadOnly(repair_mirror_name);
  capture::require_commits(fcinfo, repair_mirror_name, "Send the CALL by itself, with autocommit.");
  MirrorRepair run(PG_GETARG_OID(0), Occasion::call, !PG_ARGISNULL(1) && PG_GETARG_BOOL(1));
  capture::run_and_close(run);
  PG_RETURN_VOID();
}

}  // namespace

void repair_mirror_unasked(Oid table, Occasion occasion, bool deletes) {
  MirrorRepair run(table, occasion, deletes);
  capture::run_and_close(run);
}

}  // namespace outbox::compare

OUTBOX_SERVER_FUNCTION(outbox_repair_mirror, outbox::compare::repair_mirror);
