// What operators read and call: outbox.workers, outbox.lanes, outbox.version(), … Server code unless said.
#include "enqueue/message.hpp"
#include "kafka/library.hpp"
#include "pg/error.hpp"
#include "pg/lookup.hpp"
#include "settings.hpp"
#include "shared/shared.hpp"
#include "version.hpp"

namespace outbox::operate {

namespace {

ReturnSetInfo* begin_set(FunctionCallInfo fcinfo) {
  pg::begin_result_set(fcinfo);
  return reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
}

struct Reason {
  Code code;
  const char* text;
  int32 segment = 0;
};

// The SQL of 0.1 takes the columns up to `lanes`.
void add_process(ReturnSetInfo* result, int process, int pid, shared::WorkerState state, const Reason& reason,
                 TimestampTz since, Datum lanes) {
  Datum values[] = {CStringGetTextDatum(shared::role_at(process).type),
                    Int32GetDatum(process + 1),
                    Int32GetDatum(pid),
                    CStringGetTextDatum(shared::state_name(state)),
                    CStringGetTextDatum(reason.text),
                    TimestampTzGetDatum(since),
                    lanes,
                    CStringGetTextDatum(name_of(reason.code)),
                    Int32GetDatum(reason.segment)};
  bool nulls[] = {
      false,      process >= shared::workers_each(), pid == 0,           false, reason.text[0] == '\0', since == 0,
      lanes == 0, reason.code == Code::none,         reason.segment == 0};
  tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

Datum lanes_of(shared::Database* database, int pid) {
  auto* lanes = static_cast<Datum*>(palloc(sizeof(Datum) * shared::get()->lanes_each));
  int count = 0;
  for (int i = 0; i < shared::get()->lanes_each; i++)
    if (pid != 0 && pg_atomic_read_u32(&shared::lane_at(database, i)->worker_pid) == static_cast<uint32>(pid))
      lanes[count++] = Int32GetDatum(i);
  return PointerGetDatum(construct_array(lanes, count, INT4OID, sizeof(int32), true, TYPALIGN_INT));
}

constexpr Reason no_launcher{
    Code::no_launcher,
    "the outbox launcher is not running: raise max_worker_processes and restart the server, or see the server log"};

Reason why_no_worker() {
  if (!shared::get())
    return {Code::not_preloaded,
            "the library is not loaded at server start: add outbox to shared_preload_libraries and restart the server"};
  if (RecoveryInProgress()) return {Code::standby, "the server is a standby: the worker starts after promotion"};
  if (pg_atomic_read_u32(&shared::get()->launcher_pid) == 0) return no_launcher;
  if (pg::is_template_database(MyDatabaseId))
    return {Code::template_database, "this is a template database: templates publish nothing"};
  for (int i = 0; i < shared::get()->databases; i++)
    if (pg_atomic_read_u32(&shared::database_at(i)->oid) == InvalidOid)
      return {Code::starting, "the launcher has not found this database yet"};
  return {Code::max_databases, "all slots are in use: raise outbox.max_databases and restart the server"};
}

void show_process(ReturnSetInfo* result, shared::Database* database, int process) {
  shared::Worker* worker = shared::worker_at(database, process);
  char text[sizeof worker->reason];
  LWLockAcquire(shared::get()->lock, LW_SHARED);
  const auto pid = static_cast<int>(pg_atomic_read_u32(&worker->pid));
  const shared::WorkerState state = worker->state;
  const TimestampTz since = worker->since;
  strlcpy(text, worker->reason, sizeof text);
  Reason reason{worker->code, text, worker->segment};
  LWLockRelease(shared::get()->lock);
  if (pid == 0 && !shared::is_expected(process)) return;
  if (pid == 0 && pg_atomic_read_u32(&shared::get()->launcher_pid) == 0) reason = no_launcher;
  add_process(result, process, pid, state, reason, since,
              process < shared::workers_each() ? lanes_of(database, pid) : 0);
}

Datum workers(PG_FUNCTION_ARGS) {
  ReturnSetInfo* result = begin_set(fcinfo);
  if (shared::Database* database = shared::find(MyDatabaseId)) {
    for (int process = 0; process < shared::processes_each(); process++) show_process(result, database, process);
    PG_RETURN_NULL();
  }
  for (const shared::Role role : {shared::Role::worker, shared::Role::maintenance})
    add_process(result, shared::place_of(role), 0, shared::WorkerState::not_running, why_no_worker(), 0, 0);
  PG_RETURN_NULL();
}

Datum timestamp_or_null(uint64 value, bool* null) {
  *null = value == 0;
  return TimestampTzGetDatum(static_cast<TimestampTz>(value));
}

void add_lane(ReturnSetInfo* result, shared::Database* database, int number) {
  shared::Lane* lane = shared::lane_at(database, number);
  char error[sizeof lane->last_error];
  char trouble[sizeof lane->trouble];
  LWLockAcquire(shared::get()->lock, LW_SHARED);
  const TimestampTz error_since = lane->last_error_since;
  const Code code = lane->last_error_code;
  strlcpy(error, lane->last_error, sizeof error);
  strlcpy(trouble, lane->trouble, sizeof trouble);
  LWLockRelease(shared::get()->lock);

  // `seen` first: it only grows, and what it leaves out is in the other two.
  const bool counted = pg_atomic_read_u32(&lane->counted) != 0;
  const auto seen = static_cast<int64>(pg_atomic_read_u64(&lane->seen));
  pg_read_barrier();
  const auto unacknowledged = static_cast<int64>(pg_atomic_read_u64(&lane->unacknowledged));
  const auto started = static_cast<int64>(pg_atomic_read_u64(&lane->started));
  const int64 pending = Max(unacknowledged + started - seen, 0);
  const uint64 waiting = pg_atomic_read_u64(&lane->first_waiting);
  pg_read_barrier();
  const uint64 oldest = pg_atomic_read_u64(&lane->oldest);

  Datum values[13];
  bool nulls[lengthof(values)] = {};
  values[0] = Int32GetDatum(number);
  values[1] = Int64GetDatum(pending);
  nulls[1] = !counted;
  values[2] = timestamp_or_null(pending == 0 ? 0 : oldest != 0 ? oldest : waiting, &nulls[2]);
  values[3] = Int64GetDatum(static_cast<int64>(pg_atomic_read_u64(&lane->published)));
  values[4] = Int64GetDatum(static_cast<int64>(pg_atomic_read_u64(&lane->bytes)));
  values[5] = Int64GetDatum(static_cast<int64>(pg_atomic_read_u64(&lane->failures)));
  values[6] = timestamp_or_null(pg_atomic_read_u64(&database->counted_since), &nulls[6]);
  values[7] = timestamp_or_null(pg_atomic_read_u64(&lane->last_published_at), &nulls[7]);
  values[8] = CStringGetTextDatum(error);
  nulls[8] = error[0] == '\0';
  values[9] = timestamp_or_null(static_cast<uint64>(error_since), &nulls[9]);
  const auto pid = static_cast<int>(pg_atomic_read_u32(&lane->worker_pid));
  values[10] = Int32GetDatum(pid);
  nulls[10] = pid == 0;
  values[11] = CStringGetTextDatum(trouble);
  nulls[11] = pid == 0 || trouble[0] == '\0';
  values[12] = CStringGetTextDatum(name_of(code));
  nulls[12] = error[0] == '\0';
  tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

Datum lane_counters(PG_FUNCTION_ARGS) {
  ReturnSetInfo* result = begin_set(fcinfo);
  shared::Database* database = shared::find(MyDatabaseId);
  if (database)
    for (int i = 0; i < shared::get()->lanes_each; i++) {
      shared::Lane* lane = shared::lane_at(database, i);
      if (pg_atomic_read_u32(&lane->worker_pid) != 0 || pg_atomic_read_u64(&lane->started) != 0)
        add_lane(result, database, i);
    }
  PG_RETURN_NULL();
}

Datum reset_counters(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  shared::Database* database = shared::find(MyDatabaseId);
  if (!database) PG_RETURN_VOID();
  LWLockAcquire(shared::get()->lock, LW_EXCLUSIVE);
  for (int i = 0; i < shared::get()->lanes_each; i++) {
    shared::reset_counters(shared::lane_at(database, i));
  }
  pg_atomic_write_u64(&database->counted_since, static_cast<uint64>(GetCurrentTimestamp()));
  LWLockRelease(shared::get()->lock);
  PG_RETURN_VOID();
}

Datum default_server(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  PG_RETURN_TEXT_P(cstring_to_text(settings::server));
}

Datum announce(PG_FUNCTION_ARGS) {
  if (!CALLED_AS_TRIGGER(fcinfo))
    ereport(ERROR,
            (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED), errmsg("outbox._announce() is a trigger function")));
  Relation table = reinterpret_cast<TriggerData*>(fcinfo->context)->tg_relation;
  // Which segment is open does not change by what becomes of the others, nor by a rule, by what is parked, or by a dead
  // letter; a roll writes to outbox._segment as well.
  const Oid changed = RelationGetRelid(table);
  bool of_segments = true;
  for (const char* other : {"_segment_event", "_topic", "_held_topic", "_dead_letter"})
    of_segments = of_segments && changed != pg::relation_oid(other);
  if (of_segments)
    enqueue::forget_open_segment();
  else
    CacheInvalidateRelcache(table);
  enqueue::wake_at_commit();
  return PointerGetDatum(nullptr);
}

// C++ code.
Datum version(PG_FUNCTION_ARGS) {
  const std::string kafka = kafka::library_version();
  const char* kafka_text = kafka.c_str();
  return pg::call([=] {
    TupleDesc desc;
    if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE)
      elog(ERROR, "return type must be a row type");
    const char* server = GetConfigOption("server_version", false, false);
    Datum values[] = {CStringGetTextDatum(library_version), CStringGetTextDatum(server),
                      CStringGetTextDatum(kafka_text)};
    bool nulls[] = {false, false, false};
    return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls));
  });
}

}  // namespace
}  // namespace outbox::operate

OUTBOX_SERVER_FUNCTION(outbox_workers, outbox::operate::workers);
OUTBOX_SERVER_FUNCTION(outbox_lane_counters, outbox::operate::lane_counters);
OUTBOX_SERVER_FUNCTION(outbox_reset_counters, outbox::operate::reset_counters);
OUTBOX_SERVER_FUNCTION(outbox_default_server, outbox::operate::default_server);
OUTBOX_SERVER_FUNCTION(outbox_announce, outbox::operate::announce);
OUTBOX_FUNCTION(outbox_version, outbox::operate::version);
