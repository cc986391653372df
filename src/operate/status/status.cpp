// Functions that operators read and call: outbox.workers, outbox.version(), … Server code unless said.
#include "base/citus/citus.hpp"
#include "base/kafka/library.hpp"
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"
#include "operate/status/rows.hpp"
#include "settings.hpp"
#include "version.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::operate {

namespace {

struct Reason {
  Code code;
  const char* text;
  int32 segment = 0;
};

void add_process(FunctionCallInfo fcinfo, int process, int pid, shared::WorkerState state, const Reason& reason,
                 TimestampTz since, Datum lanes) {
  add_row(fcinfo, {shared::role_at(process).type, number_or_null(process < shared::workers_each() ? process + 1 : 0),
                   number_or_null(pid), shared::state_name(state), reason.text[0] ? reason.text : nullptr,
                   time_or_null(since), pg::Value(INT4ARRAYOID, lanes, lanes == 0),
                   reason.code == Code::none ? nullptr : name_of(reason.code), number_or_null(reason.segment)});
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
  if (!shared::find(InvalidOid))
    return {Code::max_databases, "all slots are in use: raise outbox.max_databases and restart the server"};
  if (pg_atomic_read_u32(&shared::get()->probe_lacks_slot) != 0)
    return {Code::no_process_slot, process::no_process_slot};
  return {Code::starting, "the launcher has not found this database yet"};
}

void show_process(FunctionCallInfo fcinfo, shared::Database* database, int process) {
  shared::Worker* worker = shared::worker_at(database, process);
  char text[sizeof worker->reason];
  LWLockAcquire(shared::get()->lock, LW_SHARED);
  const auto pid = static_cast<int>(pg_atomic_read_u32(&worker->pid));
  const shared::WorkerState state = worker->state;
  TimestampTz since = worker->since;
  strlcpy(text, worker->reason, sizeof text);
  Reason reason{worker->code, text, worker->segment};
  if (shared::is_in_long_call(worker)) {  // the process cannot say so itself; outbox.subscriptions reads the name
    pg_snprintf(text, sizeof text, "subscription \"%s\" has been in one call or commit for more than %d s",
                worker->subscription, shared::long_call_s);
    reason.code = Code::long_call;
    since = worker->batch_since;
  }
  LWLockRelease(shared::get()->lock);
  if (pid == 0 && !shared::is_expected(database, process)) return;
  if (pid == 0 && pg_atomic_read_u32(&shared::get()->launcher_pid) == 0) reason = no_launcher;
  add_process(fcinfo, process, pid, state, reason, since,
              process < shared::workers_each() ? lanes_of(database, pid) : 0);
}

Datum workers(PG_FUNCTION_ARGS) {
  pg::begin_result_set(fcinfo);
  if (shared::Database* database = shared::find(MyDatabaseId)) {
    for (int process = 0; process < shared::processes_each(); process++) show_process(fcinfo, database, process);
    PG_RETURN_NULL();
  }
  for (const shared::Role role : {shared::Role::worker, shared::Role::maintenance})
    add_process(fcinfo, shared::place_of(role), 0, shared::WorkerState::not_running, why_no_worker(), 0, 0);
  PG_RETURN_NULL();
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
  // Which segment is open does not change by what becomes of the others, nor by a rule or schema, by what is parked, or by a dead
  // letter; a roll writes to outbox._segment as well.
  const Oid changed = RelationGetRelid(table);
  bool of_segments = true;
  for (const char* other :
       {"_segment_event", "_topic", "_record_format", "_topic_schema", "_schema", "_held_topic", "_dead_letter"})
    of_segments = of_segments && changed != pg::relation_oid(other);
  if (of_segments)
    enqueue::forget_open_segment();
  else
    CacheInvalidateRelcache(table);
  for (const char* shared_with_nodes : {"_topic", "_record_format", "_topic_schema", "_alert_rule"})
    if (changed == pg::relation_oid(shared_with_nodes)) citus::warn_that_sync_is_due();
  enqueue::wake_at_commit();
  return PointerGetDatum(HeapTuple{});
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
OUTBOX_SERVER_FUNCTION(outbox_default_server, outbox::operate::default_server);
OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_announce, outbox::operate::announce);
OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_version, outbox::operate::version);
