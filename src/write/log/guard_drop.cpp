// DROP EXTENSION and whatever else drops it is refused while messages are unpublished or records are unfinished. Server code.
#include "write/log/guard_drop.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/sql_version.hpp"
#include "base/shared/shared.hpp"
#include "settings.hpp"

namespace outbox::log {

namespace {

bool names(List* objects, const char* name) {
  ListCell* cell;
  foreach (cell, objects) {
    auto* object = static_cast<Node*>(lfirst(cell));
    if (IsA(object, String) && strcmp(strVal(object), name) == 0) return true;
  }
  return false;
}

// Version 0.1 stands in two schemas: its own, and the one that CREATE EXTENSION recorded (usually public), which
// contains nothing of it but takes it along when it is dropped.
bool drops_schema_of_ours(const DropStmt* drop) {
  if (names(drop->objects, "outbox")) return true;
  const Oid recorded = pg::extension_schema();
  const char* name = OidIsValid(recorded) ? get_namespace_name(recorded) : nullptr;
  return name != nullptr && names(drop->objects, name);
}

bool has_owner(List* roles) {
  const Oid owner = pg::extension_owner();
  ListCell* cell;
  foreach (cell, roles)
    if (get_rolespec_oid(lfirst_node(RoleSpec, cell), true) == owner) return true;
  return false;
}

}  // namespace

bool gives_extension_away(Node* statement) {
  return IsA(statement, ReassignOwnedStmt) && has_owner(reinterpret_cast<ReassignOwnedStmt*>(statement)->roles);
}

bool may_drop_extension() { return superuser() || pg::extension_owner() == GetUserId(); }

bool drops_extension(Node* statement) {
  if (IsA(statement, DropOwnedStmt)) return has_owner(reinterpret_cast<DropOwnedStmt*>(statement)->roles);
  if (!IsA(statement, DropStmt)) return false;
  auto* drop = reinterpret_cast<DropStmt*>(statement);
  // Without CASCADE a schema or a required extension is not dropped while ours is there.
  if (drop->removeType == OBJECT_EXTENSION)
    return names(drop->objects, "outbox") || (drop->behavior == DROP_CASCADE && names(drop->objects, "plpgsql"));
  return drop->removeType == OBJECT_SCHEMA && drop->behavior == DROP_CASCADE && drops_schema_of_ours(drop);
}

namespace {

// With the lock that the DROP takes anyway: what is committed while we wait for it is counted, and it is taken before the
// locks on what an enqueuer touches after its segment.
int64 count_unpublished() {
  if (!OidIsValid(pg::relation_oid("_message"))) {
    if (settings::allow_data_loss) return 0;
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("cannot drop extension \"outbox\": its message log is not there, so it is unknown which "
                           "messages are published"),
                    errhint("Restore outbox._message, or set outbox.allow_data_loss = on.")));
  }
  (void)pg::sql("LOCK TABLE outbox._message IN ACCESS EXCLUSIVE MODE");
  if (settings::allow_data_loss) return 0;
  pg::refuse_too_old_sql();
  return pg::sql("SELECT outbox._unpublished()")[0].int8(1);
}

void refuse_loss_of_messages() {
  const int64 count = count_unpublished();
  if (count > 0)
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg_plural("cannot drop extension \"outbox\": %lld message is not published",
                                  "cannot drop extension \"outbox\": %lld messages are not published", count,
                                  (long long)count),
                    errdetail_plural("It is scheduled, pending, parked or a dead letter and would be lost.",
                                     "They are scheduled, pending, parked or dead letters and would be lost.", count),
                    errhint("Wait with outbox.drain() and see outbox.scheduled_messages, outbox.parked_messages and "
                            "outbox.dead_letters, or set "
                            "outbox.allow_data_loss = on.")));
}

// The lock waits for an outbox.ack() that is under way.
void refuse_loss_of_records() {
  if (settings::allow_data_loss) return;
  (void)pg::sql("LOCK TABLE outbox._outcome IN ACCESS EXCLUSIVE MODE");
  const int64 count = pg::sql(
                          "SELECT pg_catalog.count(*) FROM (SELECT FROM outbox._inbox "
                          "UNION ALL SELECT FROM outbox._dead_record WHERE settled_at IS NULL "
                          "UNION ALL SELECT FROM outbox._outcome) AS unfinished")[0]
                          .int8(1);
  if (count > 0)
    ereport(ERROR,
            (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
             errmsg_plural("cannot drop extension \"outbox\": %lld record is not finished",
                           "cannot drop extension \"outbox\": %lld records are not finished", count, (long long)count),
             errdetail("The waiting and dead records of subscriptions would be lost."),
             errhint("See outbox.inbox and outbox.dead_records. Let them finish, discard them with "
                     "outbox.discard_record(), or set outbox.allow_data_loss = on.")));
}

}  // namespace

void refuse_loss() {
  refuse_loss_of_messages();
  refuse_loss_of_records();
}

namespace {

// For sessions of a server that has not loaded the library at its start. Else server/hooks.cpp has seen the statement, with
// event_triggers = off as well.
Datum guard_drop(PG_FUNCTION_ARGS) {
  if (!CALLED_AS_EVENT_TRIGGER(fcinfo))
    ereport(ERROR, (errcode(ERRCODE_E_R_I_E_EVENT_TRIGGER_PROTOCOL_VIOLATED),
                    errmsg("outbox._guard_drop() is an event trigger function")));
  Node* statement = reinterpret_cast<EventTriggerData*>(fcinfo->context)->parsetree;
  // Somebody without the right to drop it learns that from the DROP itself, and takes no lock here.
  if (!shared::get() && OidIsValid(pg::extension_oid()) && drops_extension(statement) && may_drop_extension())
    refuse_loss();
  PG_RETURN_NULL();
}

}  // namespace
}  // namespace outbox::log

OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_guard_drop, outbox::log::guard_drop);
