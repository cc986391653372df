// Waiting for Kafka in a client's session: outbox.wait_published() and outbox.drain(). Mostly C++ code.
#include "message/state.hpp"
#include "pg/error.hpp"
#include "pg/lookup.hpp"
#include "pg/sql.hpp"
#include "retry/source.hpp"
#include "shared/shared.hpp"

namespace outbox::message {

namespace {

struct Deadline {
  bool never;
  TimestampTz at = 0;

  explicit Deadline(FunctionCallInfo fcinfo, int argument) : never(PG_ARGISNULL(argument)) {
    if (never) return;
    at = pg::call([&] {
      return DatumGetTimestampTz(DirectFunctionCall2(
          timestamptz_pl_interval, TimestampTzGetDatum(GetCurrentTimestamp()), PG_GETARG_DATUM(argument)));
    });
  }
  [[nodiscard]] bool passed() const { return !never && GetCurrentTimestamp() >= at; }
  // Now and then the condition is looked at although nobody said it changed.
  [[nodiscard]] long sleep_ms() const {
    constexpr long longest = 500;
    if (never) return longest;
    return std::clamp(TimestampDifferenceMilliseconds(GetCurrentTimestamp(), at), 1L, longest);
  }
};

// Just after a start the launcher may not have come to this database yet.
shared::Database* require_worker(const Deadline& deadline) {
  shared::Database* database = shared::find(MyDatabaseId);
  while (!database && shared::get() && !deadline.passed()) {
    pg::call([] {
      constexpr long pause_ms = 50;
      (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, pause_ms, PG_WAIT_EXTENSION);
      ResetLatch(MyLatch);
      CHECK_FOR_INTERRUPTS();
    });
    database = shared::find(MyDatabaseId);
  }
  if (!database)
    pg::call([] {
      ereport(ERROR,
              (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("nothing publishes messages of this database"),
               errdetail("There is no outbox worker to wait for."), errhint("See outbox.workers.")));
    });
  return database;
}

// Sleeps until `reached` holds or the time is over.
template <class Condition>
bool wait_until(shared::Database* database, const Deadline& deadline, Condition reached) {
  bool done = false;
  // What one look allocates is gone before the next: there may be millions.
  MemoryContext look = pg::call([database] {
    ConditionVariablePrepareToSleep(&database->moved);
    return AllocSetContextCreate(CurrentMemoryContext, "outbox wait", ALLOCSET_DEFAULT_SIZES);
  });
  MemoryContext before = MemoryContextSwitchTo(look);
  while (!(done = reached()) && !deadline.passed())
    pg::call([&] {
      MemoryContextReset(look);
      (void)ConditionVariableTimedSleep(&database->moved, deadline.sleep_ms(), PG_WAIT_EXTENSION);
    });
  MemoryContextSwitchTo(before);
  pg::call([look] {
    (void)ConditionVariableCancelSleep();
    MemoryContextDelete(look);
  });
  return done;
}

struct Place {
  bool found = false;
  int32 segment = 0;
  int64 id = 0;
  int32 lane = 0;
  uint64 xid = 0;
  bool parked = false;  // it was, when it was looked at last. Its segment may be gone, and its lane be another one now
};

enum class Stage : std::uint8_t { pending, parked, passed };

// Server code.
Place find_place(Datum message_id) {
  const pg::Row found =
      pg::sql(GetLatestSnapshot(),
              "SELECT f.found_segment, f.found_id, f.found_lane, f.found_xid, "
              "EXISTS (SELECT FROM outbox._parked p WHERE p.id = f.found_id) FROM outbox._find_id($1) f",
              pg::Value(UUIDOID, message_id))[0];
  if (found.is_null(1)) return {};
  return {true, found.int4(1), found.int8(2), found.int4(3), DatumGetUInt64(found.datum(4)), found.boolean(5)};
}

// Server code. The id under which it went on, where it was a dead letter and was resent; else 0.
int64 refuse_dead(Datum message_id) {
  const pg::Result dead = pg::sql(GetLatestSnapshot(),
                                  "SELECT d.reason, d.discarded_at IS NOT NULL, d.topic, d.resent_at IS NOT NULL, d.id "
                                  "FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = ''",
                                  pg::Value(UUIDOID, message_id));
  if (dead.count == 0) return 0;
  const pg::Row& letter = dead[0];
  if (letter.boolean(4)) return letter.int8(5);
  const bool discarded = letter.boolean(2);
  const char* shown = DatumGetCString(DirectFunctionCall1(uuid_out, message_id));
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  discarded ? errmsg("message \"%s\" of topic \"%s\" was discarded", shown, letter.text(3))
                            : errmsg("message \"%s\" of topic \"%s\" is a dead letter", shown, letter.text(3)),
                  errdetail("%s", letter.text(1)),
                  discarded ? errhint("See outbox.settled_dead_letters.")
                            : errhint("outbox.resend('%s') sends it again, outbox.discard('%s', reason) gives it up.",
                                      shown, shown)));
}

// Server code.
void refuse_own(Datum message_id, uint64 xid) {
  if (xid == U64FromFullTransactionId(GetTopFullTransactionIdIfAny()))
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("message \"%s\" was enqueued by the current transaction",
                           DatumGetCString(DirectFunctionCall1(uuid_out, message_id))),
                    errdetail("A message is published after the commit."),
                    errhint("Call outbox.wait_published() after the COMMIT.")));
}

// Server code. The SQL of 0.1 has no scheduled messages.
bool can_schedule() { return OidIsValid(pg::relation_oid("_scheduled")); }

bool is_scheduled(Datum message_id) {
  return pg::call([message_id] {
    if (!can_schedule()) return false;
    const pg::Result found =
        pg::sql(GetLatestSnapshot(), "SELECT s.xid FROM outbox._scheduled s WHERE s.message_id = $1",
                pg::Value(UUIDOID, message_id));
    if (found.count > 0) refuse_own(message_id, DatumGetUInt64(found[0].datum(1)));
    return found.count > 0;
  });
}

// Not found: it was resent, is published, and retention has removed it.
Place require_place(Datum message_id) {
  const Place place = pg::call([message_id] { return find_place(message_id); });
  pg::call([&] {
    if (!place.found && refuse_dead(message_id) != 0) return;
    if (!place.found)
      ereport(ERROR, (errcode(ERRCODE_NO_DATA_FOUND),
                      errmsg("there is no message \"%s\"", DatumGetCString(DirectFunctionCall1(uuid_out, message_id))),
                      errdetail("Its transaction is not committed, was rolled back, or the message was cancelled or is "
                                "older than what is kept."),
                      errhint("Wait after the COMMIT.")));
    refuse_own(message_id, place.xid);
  });
  return place;
}

Snapshot take_snapshot() {
  return pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
}

// The lane's cursor is past what is parked.
Stage stage_of(const Place& place) {
  Snapshot snapshot = take_snapshot();
  const bool passed = place.parked || Progress(snapshot).state(place.segment, place.lane, place.xid, place.id) ==
                                          Progress::State::published;
  const bool parked = passed && pg::call([&] {
                        return pg::sql(snapshot, "SELECT FROM outbox._parked p WHERE p.id = $1", place.id).count > 0;
                      });
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  if (parked) return Stage::parked;
  return passed ? Stage::passed : Stage::pending;
}

// What leaves the log or the parked messages is published, unless it goes on in another row: outbox.adopt() makes it pending again,
// and a dead letter may have been resent before anybody looked.
bool is_done(Place& place, Datum message_id) {
  if (place.lane < 0) place = require_place(message_id);
  if (!place.found) return true;
  for (;;) {
    const Stage stage = stage_of(place);
    place.parked = place.parked || stage == Stage::parked;
    if (stage != Stage::passed) return false;
    const int64 resent = pg::call([message_id] { return refuse_dead(message_id); });
    if (!place.parked && (resent == 0 || resent == place.id)) return true;
    const Place now = pg::call([message_id] { return find_place(message_id); });
    if (!now.found || (!place.parked && now.id == place.id)) return true;  // its segment was dropped meanwhile
    place = now;
  }
}

Datum wait_published(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(0)) PG_RETURN_NULL();
  Datum message_id = PG_GETARG_DATUM(0);
  const Deadline deadline(fcinfo, 1);
  pg::call([] { CommandCounterIncrement(); });  // this very statement may have enqueued it
  if (is_scheduled(message_id) &&
      !wait_until(require_worker(deadline), deadline, [&] { return !is_scheduled(message_id); }))
    PG_RETURN_BOOL(false);
  Place place = require_place(message_id);
  if (!is_done(place, message_id)) {
    const bool done = wait_until(require_worker(deadline), deadline, [&] { return is_done(place, message_id); });
    if (!done) PG_RETURN_BOOL(false);
  }
  PG_RETURN_BOOL(true);
}

bool all_passed(shared::Database* database, uint64 wanted) {
  Snapshot snapshot = take_snapshot();
  const std::vector<ServerLane> lanes = read_lanes_in_use(snapshot);
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  if (lanes.empty()) return pg_atomic_read_u64(&database->completed_sync) >= wanted;
  return std::all_of(lanes.begin(), lanes.end(), [&](const ServerLane& its) {
    return its.lane < shared::get()->lanes_each &&
           pg_atomic_read_u64(&shared::lane_at(database, its.lane)->completed_sync) >= wanted;
  });
}

// What waits for a dead letter waits for an operator.
bool none_parked(int64 last) {
  Snapshot snapshot = take_snapshot();
  const bool some = pg::call([&] {
    const char* sql = "SELECT FROM outbox._parked p WHERE p.id <= $1 AND NOT " OUTBOX_BEHIND_DEAD " LIMIT 1";
    return pg::sql(snapshot, sql, last).count > 0;
  });
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  return !some;
}

// Messages that this transaction has scheduled are not committed, and not waited for.
bool none_due(TimestampTz at) {
  return pg::call([at] {
    const char* sql =
        "SELECT FROM outbox._scheduled s WHERE s.publish_at <= $1 AND s.xid <> $2 ORDER BY s.publish_at DESC LIMIT 1";
    return !can_schedule() || pg::sql(GetLatestSnapshot(), sql, pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(at)),
                                      U64FromFullTransactionId(GetTopFullTransactionIdIfAny()))
                                      .count == 0;
  });
}

Datum drain(PG_FUNCTION_ARGS) {
  const Deadline deadline(fcinfo, 0);
  shared::Database* database = require_worker(deadline);
  const TimestampTz called_at = GetCurrentTimestamp();
  if (!wait_until(database, deadline, [called_at] { return none_due(called_at); })) PG_RETURN_BOOL(false);
  const int64 last =
      pg::call([] { return pg::sql(GetActiveSnapshot(), "SELECT s.last_value FROM outbox._message_id s")[0].int8(1); });
  // The worker takes a snapshot after it has read this number, and says so when everything in the snapshot is done.
  const uint64 wanted = pg_atomic_add_fetch_u64(&database->requested_sync, 1);
  pg::call([database] { shared::wake_worker(database); });
  const bool done = wait_until(database, deadline, [&] { return all_passed(database, wanted) && none_parked(last); });
  PG_RETURN_BOOL(done);
}

}  // namespace
}  // namespace outbox::message

OUTBOX_FUNCTION(outbox_wait_published, outbox::message::wait_published);
OUTBOX_FUNCTION(outbox_drain, outbox::message::drain);
