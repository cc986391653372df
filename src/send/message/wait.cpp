// Waiting for Kafka in a client's session: outbox.wait_published() and outbox.drain(). Mostly C++ code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/shared/shared.hpp"
#include "send/message/state.hpp"
#include "send/retry/stored_in.hpp"
#include "settings.hpp"
#include "write/topic/rule.hpp"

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

// A row of outbox._state_of().
struct Awaited {
  char state[16] = "";
  int32 segment = 0;
  int64 id = 0;
  int32 lane = 0;
  uint64 xid = 0;
  [[nodiscard]] bool is(const char* name) const { return strcmp(state, name) == 0; }
};

// Server code.
Awaited find_awaited(Datum message_id) {
  const char* sql = "SELECT s.state, s.segment, s.id, s.lane, s.xid FROM outbox._state_of($1) s";
  const pg::Row found = pg::sql(GetLatestSnapshot(), sql, pg::Value(UUIDOID, message_id))[0];
  Awaited awaited{"", found.int4(2), found.int8(3), found.int4(4), found.xid8(5)};
  strlcpy(awaited.state, found.text(1), sizeof awaited.state);
  return awaited;
}

// Server code. Returns where it was resent just now.
void refuse_dead(Datum message_id) {
  const pg::Result dead = pg::sql(GetLatestSnapshot(),
                                  "SELECT d.reason, d.discarded_at IS NOT NULL, d.topic FROM outbox._dead_letter d "
                                  "WHERE d.message_id = $1 AND d.replayed = '' AND d.resent_at IS NULL",
                                  pg::Value(UUIDOID, message_id));
  if (dead.count == 0) return;
  const pg::Row& letter = dead[0];
  const bool discarded = letter.boolean(2);
  const char* shown = DatumGetCString(DirectFunctionCall1(uuid_out, message_id));
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  discarded ? errmsg("message \"%s\" of topic \"%s\" was discarded", shown, letter.text(3))
                            : errmsg("message \"%s\" of topic \"%s\" is a dead letter", shown, letter.text(3)),
                  errdetail("%s", letter.text(1)),
                  discarded ? errhint("See outbox.settled_dead_letters.")
                            : errhint("outbox.resend('%s') sends it again, outbox.discard('%s', reason) discards it.",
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

// Server code.
Awaited require_awaited(Datum message_id) {
  const Awaited awaited = find_awaited(message_id);
  if (awaited.is("unknown"))
    ereport(ERROR, (errcode(ERRCODE_NO_DATA_FOUND),
                    errmsg("there is no message \"%s\"", DatumGetCString(DirectFunctionCall1(uuid_out, message_id))),
                    errdetail("Its transaction is not committed, was rolled back, or the message was cancelled or is "
                              "older than what is kept."),
                    errhint("Wait after the COMMIT.")));
  if (awaited.xid != 0) refuse_own(message_id, awaited.xid);
  return awaited;
}

Snapshot take_snapshot() {
  return pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
}

// Every progress of any lane wakes those who wait, and to find a message by its id takes far longer than this.
bool is_unchanged(const Awaited& awaited) {
  Snapshot snapshot = take_snapshot();
  bool same = false;
  if (awaited.is("pending"))
    same = Progress(snapshot).state(awaited.segment, awaited.lane, awaited.xid, awaited.id) == Progress::State::pending;
  else if (awaited.is("parked"))
    same = pg::call(
        [&] { return pg::sql(snapshot, "SELECT FROM outbox._parked p WHERE p.id = $1", awaited.id).count > 0; });
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  return same;
}

// A scheduled message that is gone was cancelled. Any other was published, and its segment dropped.
bool is_done(Awaited& awaited, Datum message_id) {
  if (awaited.is("published")) return true;
  if (is_unchanged(awaited)) return false;
  awaited = pg::call([&] { return awaited.is("scheduled") ? require_awaited(message_id) : find_awaited(message_id); });
  if (awaited.is("dead")) pg::call([message_id] { refuse_dead(message_id); });
  return awaited.is("published") || awaited.is("unknown");
}

Datum wait_published(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(0)) PG_RETURN_NULL();
  Datum message_id = PG_GETARG_DATUM(0);
  const Deadline deadline(fcinfo, 1);
  pg::call([] { CommandCounterIncrement(); });  // this very statement may have enqueued it
  Awaited awaited = pg::call([message_id] { return require_awaited(message_id); });
  const auto done = [&] { return is_done(awaited, message_id); };
  PG_RETURN_BOOL(done() || wait_until(require_worker(deadline), deadline, done));
}

std::string_view server_or_default(const char* server) { return server[0] != '\0' ? server : settings::server; }

// `server`: only its lanes count; nullptr: all do.
bool all_passed(shared::Database* database, uint64 wanted, const char* server = nullptr) {
  Snapshot snapshot = take_snapshot();
  const std::vector<ServerLane> lanes = read_lanes_in_use(snapshot);
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  if (lanes.empty()) return pg_atomic_read_u64(&database->completed_sync) >= wanted;
  return std::all_of(lanes.begin(), lanes.end(), [&](const ServerLane& one) {
    if (server && server_or_default(one.server.c_str()) != server_or_default(server)) return true;
    return one.lane < shared::get()->lanes_each &&
           pg_atomic_read_u64(&shared::lane_at(database, one.lane)->completed_sync) >= wanted;
  });
}

// What waits for a dead letter waits for an operator.
bool none_parked(int64 last, const char* topic = nullptr) {
  Snapshot snapshot = take_snapshot();
  const bool some = pg::call([&] {
    const char* sql =
        "SELECT FROM outbox._parked p WHERE p.id <= $1 AND ($2 IS NULL OR p.topic = $2) AND NOT " OUTBOX_BEHIND_DEAD
        " LIMIT 1";
    return pg::sql(snapshot, sql, last, topic).count > 0;
  });
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  return !some;
}

// Messages that this transaction has scheduled are not committed, and not waited for.
bool none_due(TimestampTz at) {
  return pg::call([at] {
    const char* sql =
        "SELECT FROM outbox._scheduled s WHERE s.publish_at <= $1 AND s.xid <> $2 ORDER BY s.publish_at DESC LIMIT 1";
    return pg::sql(GetLatestSnapshot(), sql, pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(at)),
                   U64FromFullTransactionId(GetTopFullTransactionIdIfAny()))
               .count == 0;
  });
}

int64 last_id() {
  return pg::call(
      [] { return pg::sql(GetActiveSnapshot(), "SELECT s.last_value FROM outbox._message_id s")[0].int8(1); });
}

// The worker takes a snapshot after it has read this number, and says so when everything in the snapshot is done.
uint64 request_sync(shared::Database* database) {
  const uint64 wanted = pg_atomic_add_fetch_u64(&database->requested_sync, 1);
  pg::call([database] { shared::wake_worker(database); });
  return wanted;
}

Datum drain(PG_FUNCTION_ARGS) {
  const Deadline deadline(fcinfo, 0);
  shared::Database* database = require_worker(deadline);
  const TimestampTz called_at = GetCurrentTimestamp();
  if (!wait_until(database, deadline, [called_at] { return none_due(called_at); })) PG_RETURN_BOOL(false);
  const int64 last = last_id();
  const uint64 wanted = request_sync(database);
  PG_RETURN_BOOL(wait_until(database, deadline, [&] { return all_passed(database, wanted) && none_parked(last); }));
}

// Arguments: topic, timeout, and whether its parked messages are waited for.
Datum await_topic(PG_FUNCTION_ARGS) {
  const Deadline deadline(fcinfo, 1);
  shared::Database* database = require_worker(deadline);
  const char* name = pg::call([fcinfo] { return text_to_cstring(PG_GETARG_TEXT_PP(0)); });
  const char* server = pg::call([name] {
    topic::load_rules();
    return pstrdup(topic::rule_of(name).server);
  });
  const int64 last = last_id();
  const uint64 wanted = request_sync(database);
  PG_RETURN_BOOL(wait_until(database, deadline, [&] {
    return all_passed(database, wanted, server) && (!PG_GETARG_BOOL(2) || none_parked(last, name));
  }));
}

Datum set_barrier(PG_FUNCTION_ARGS) {
  shared::Database* database = shared::find(MyDatabaseId);
  if (!database) PG_RETURN_NULL();
  PG_RETURN_INT64(request_sync(database));
}

// A restart counts from 0 again. Any request after it is later than the barrier, so it may stand for that.
Datum lanes_have_passed(PG_FUNCTION_ARGS) {
  shared::Database* database = shared::find(MyDatabaseId);
  if (!database) PG_RETURN_BOOL(false);
  const auto wanted = static_cast<uint64>(PG_GETARG_INT64(0));
  const uint64 requested = pg_atomic_read_u64(&database->requested_sync);
  const char* server = pg::call([fcinfo] { return text_to_cstring(PG_GETARG_TEXT_PP(1)); });
  PG_RETURN_BOOL(all_passed(database, std::min(wanted, requested == 0 ? request_sync(database) : requested), server));
}

}  // namespace
}  // namespace outbox::message

OUTBOX_FUNCTION(outbox_wait_published, outbox::message::wait_published);
OUTBOX_FUNCTION(outbox_drain, outbox::message::drain);
OUTBOX_FUNCTION(outbox_await_topic, outbox::message::await_topic);
OUTBOX_FUNCTION(outbox_set_barrier, outbox::message::set_barrier);
OUTBOX_FUNCTION(outbox_lanes_have_passed, outbox::message::lanes_have_passed);
