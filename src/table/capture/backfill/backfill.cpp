// CALL outbox.backfill(): commits chunk after chunk, and tells how far it is. Server code.
#include "base/citus/citus.hpp"
#include "base/net/heap.hpp"
#include "base/pg/error.hpp"
#include "table/capture/backfill/chunk.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

class Backfill {
 public:
  Backfill(Oid table, bool awaits_kafka) : table_(table), name_(name_of(table)), awaits_kafka_(awaits_kafka) {}

  // False when all rows are sent, and the caller was told.
  bool step() {
    if (progress_.finished) {
      tell_end();
      return false;
    }
    const char* waits_for = has_begun_ ? waits_for_backlog() : nullptr;
    if (!waits_for) waits_for = waits_for_lock([this] { send_next(); });
    if (timer_.is_due())
      ereport(NOTICE, (errmsg("backfill of %s has enqueued %lld rows", name_, static_cast<long long>(progress_.rows)),
                       waits_for ? errdetail("%s", waits_for) : 0));
    if (waits_for) pause_steps();
    return true;
  }

 private:
  void send_next() {
    progress_ = send_chunk(table_, !has_begun_, progress_.shards);
    if (progress_.resumed && !has_begun_)
      ereport(NOTICE, (errmsg("backfill of %s goes on where an earlier call has ended", name_)));
    has_begun_ = true;
  }

  // Whether Kafka takes the rows is known only a moment later.
  void tell_end() const {
    const auto rows = static_cast<long long>(progress_.rows);
    const pg::Result capture =
        call_state("SELECT c.source, c.topic FROM outbox._captures c WHERE c.source = outbox._captured_table($1)",
                   pg::oid_value(table_));
    const bool has_left = capture.count == 0 || !awaits_kafka_ || await_outcomes(capture[0].text(2));
    if (capture.count > 0 && warn_of_problem(capture[0].oid(1)))
      ereport(NOTICE, (errmsg("backfill of %s has ended after %lld rows, and the table has a problem", name_, rows)));
    else if (citus::is_distributed(table_))
      ereport(NOTICE, (errmsg("backfill of %s is complete with %lld rows%s", name_, rows,
                              citus::is_coordinator() ? "" : " of the shards on this node"),
                       errdetail("They may still wait for Kafka; see outbox.nodes at the coordinator.")));
    else
      ereport(NOTICE, (errmsg("backfill of %s is complete with %lld rows", name_, rows),
                       has_left ? 0 : errdetail("They may still wait for Kafka; see outbox.workers.")));
    net::trim_heap();  // A pooled session would keep the tens of MB in which the search for a problem was planned.
  }

  Oid table_;
  const char* name_;
  bool awaits_kafka_;
  bool has_begun_ = false;
  Progress progress_;
  NoticeTimer timer_;
};

Datum backfill(PG_FUNCTION_ARGS) {
  Backfill run(begin_steps(fcinfo, "outbox.backfill()"), PG_NARGS() == 1 || PG_GETARG_BOOL(1));
  run_steps([&run] { return run.step(); });
  PG_RETURN_VOID();
}

// The coordinator has locked the table while it waits for this call, so the call is short.
Datum backfill_shards(PG_FUNCTION_ARGS) {
  const Oid table = begin_steps(fcinfo, "outbox.backfill()");
  if (PG_GETARG_BOOL(1)) call_state("SELECT outbox._forget_backfill($1)", pg::oid_value(table));
  const TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), 1000);
  run_steps([&] {
    bool finished = false;
    if (waits_for_backlog() || waits_for_lock([&] { finished = send_chunk(table, false).finished; })) pause_steps();
    return !finished && GetCurrentTimestamp() < end;
  });
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_backfill, outbox::capture::backfill);
OUTBOX_SERVER_FUNCTION(outbox_backfill_shards, outbox::capture::backfill_shards);
