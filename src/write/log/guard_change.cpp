// Our tables are the extension's: the triggers here refuse UPDATE, DELETE and TRUNCATE, and guard_statement() refuses triggers of
// others, and REPACK (CONCURRENTLY). Both let our own processes and the extension's scripts through. Server code.
#include "write/log/guard_change.hpp"

#include <string_view>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "settings.hpp"

namespace outbox::log {

namespace {

// The consumer process runs functions of the users, and is guarded as their sessions are.
bool is_our_process() {
  return MyBgworkerEntry && strcmp(MyBgworkerEntry->bgw_library_name, "outbox") == 0 &&
         strcmp(MyBgworkerEntry->bgw_type, "outbox consumer") != 0;
}

bool may_change_anything() {
  return settings::allow_data_loss || is_our_process() || creating_extension || IsBinaryUpgrade;
}

bool in_our_schema(Oid relation) { return get_rel_namespace(relation) == pg::schema_oid(); }

constexpr const char* to_withdraw =
    "To keep messages from Kafka, call outbox.pause_topic(topic), and then outbox.withdraw(message_id, reason) or "
    "outbox.withdraw_all(topic, reason). outbox.cancel(message_id) removes a scheduled message.";

constexpr const char* to_allow = "SET outbox.allow_data_loss = on allows the command, but messages can be lost.";

const char* hint_for(std::string_view table) {
  if (table == "_dead_letter") return "outbox.discard() discards a dead letter, and outbox.discard_all() many.";
  if (table.starts_with("_message") || table.starts_with("_parked") || table == "_held_topic") return to_withdraw;
  return to_allow;
}

[[noreturn]] void refuse(const char* table, const char* what, const char* why, const char* hint) {
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("%s is not possible on table \"outbox.%s\"", what, table), errdetail("%s", why),
                  errhint("%s", hint)));
  pg_unreachable();
}

// ---- rows

const char* name_of_event(TriggerEvent event) {
  if (TRIGGER_FIRED_BY_TRUNCATE(event)) return "TRUNCATE";
  return TRIGGER_FIRED_BY_DELETE(event) ? "DELETE" : "UPDATE";
}

TriggerData* called_as_trigger(FunctionCallInfo fcinfo) {
  if (!CALLED_AS_TRIGGER(fcinfo))
    ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
                    errmsg("the function can only be called as a trigger")));
  return reinterpret_cast<TriggerData*>(fcinfo->context);
}

HeapTuple row_of(const TriggerData* trigger) {
  if (!TRIGGER_FIRED_FOR_ROW(trigger->tg_event)) return nullptr;
  return TRIGGER_FIRED_BY_UPDATE(trigger->tg_event) ? trigger->tg_newtuple : trigger->tg_trigtuple;
}

// What another server has replicated means nothing here: its transaction ids are not ours, and it publishes itself.
bool is_replicated(const TriggerData* trigger) { return TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && IsLogicalWorker(); }

Datum ignore_replicated(PG_FUNCTION_ARGS) {
  const TriggerData* trigger = called_as_trigger(fcinfo);
  if (is_replicated(trigger)) return PointerGetDatum(HeapTuple{});
  return PointerGetDatum(row_of(trigger));
}

Datum guard_change(PG_FUNCTION_ARGS) {
  const TriggerData* trigger = called_as_trigger(fcinfo);
  if (is_replicated(trigger)) return PointerGetDatum(HeapTuple{});
  Relation table = trigger->tg_relation;
  // A segment that was moved to another schema is the operator's.
  if (!TRIGGER_FIRED_BY_INSERT(trigger->tg_event) && !may_change_anything() && in_our_schema(RelationGetRelid(table)))
    refuse(RelationGetRelationName(table), name_of_event(trigger->tg_event),
           "The extension alone writes to its tables; what is published is removed with its segment.",
           hint_for(RelationGetRelationName(table)));
  return PointerGetDatum(row_of(trigger));
}

// ---- statements

// The name of a table of ours, or nullptr.
const char* our_table(Oid relation) {
  if (!OidIsValid(relation) || !in_our_schema(relation) || !OidIsValid(pg::extension_oid())) return nullptr;
  const char kind = get_rel_relkind(relation);
  const char* table = get_rel_name(relation);
  const bool is_table = kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE;
  return is_table && table && table[0] == '_' ? table : nullptr;
}

void guard_trigger(const CreateTrigStmt* trigger) {
  const Oid relation = RangeVarGetRelid(trigger->relation, NoLock, true);
  const char* table = our_table(relation);
  // Whoever does not own the table is told so by the statement.
  if (!table || !pg::owns_relation(relation, GetUserId())) return;
  // Our own, in a roll and in a restore.
  if (list_length(trigger->funcname) == 2 && strcmp(strVal(linitial(trigger->funcname)), "outbox") == 0) return;
  refuse(table, "CREATE TRIGGER", "outbox.enqueue() bypasses triggers, so the trigger would not fire.", to_allow);
}

// A transaction with an older snapshot would see the table empty, and so would take its messages for published.
// The command needs only the privilege MAINTAIN, so it is refused to every role.
void guard_repack(const RangeVar* name) {
  if (const char* table = name ? our_table(RangeVarGetRelid(name, NoLock, true)) : nullptr)
    refuse(table, "REPACK (CONCURRENTLY)", "It hides the rows from transactions that have begun before its end.",
           "Leave out CONCURRENTLY, or leave the schema outbox out. Its space is reused or given back by itself.");
}

// PostgreSQL would refuse these with the same SQLSTATE, and advise a trigger or a rule. A trigger of ours would be reached only
// by a role with the right to DELETE.
void guard_view(const Query* query) {
  if (query->commandType != CMD_DELETE && query->commandType != CMD_UPDATE) return;
  const RangeTblEntry* target = list_nth_node(RangeTblEntry, query->rtable, query->resultRelation - 1);
  if (target->relkind != RELKIND_VIEW || target->relid != pg::relation_oid("messages")) return;
  if (!OidIsValid(pg::extension_oid())) return;  // somebody else's schema
  ereport(ERROR,
          (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
           errmsg("cannot %s view \"messages\"", query->commandType == CMD_DELETE ? "delete from" : "update"),
           errdetail("Messages are not changed in the log, and leave it by retention."), errhint("%s", to_withdraw)));
}

post_parse_analyze_hook_type previous_analyze = nullptr;

template <class Jumble>  // It is const from PostgreSQL 19 on.
void after_analysis(ParseState* state, Query* query, Jumble* jumble) {
  if (previous_analyze) previous_analyze(state, query, jumble);
  guard_view(query);
}

}  // namespace

void define_view_guard() {
  previous_analyze = post_parse_analyze_hook;
  post_parse_analyze_hook = after_analysis;
}

void guard_statement(Node* statement) {
  if (may_change_anything()) return;
  if (IsA(statement, CreateTrigStmt)) guard_trigger(reinterpret_cast<CreateTrigStmt*>(statement));
  guard_repack(pg::repacked_concurrently(statement));
}

}  // namespace outbox::log

OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_guard_change, outbox::log::guard_change);
OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_ignore_replicated, outbox::log::ignore_replicated);
