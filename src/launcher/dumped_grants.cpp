// Lets a GRANT or REVOKE name a function of an earlier version (upgrade/retired.sql), and gives the roles of a dump what
// the views of this one need (upgrade/dumped_grants.sql). Server code.
#include "launcher/dumped_grants.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/sql_version.hpp"

namespace outbox::launcher {

namespace {

ProcessUtility_hook_type next_hook = nullptr;

// nullptr for a function of another schema.
const char* our_name(const ObjectWithArgs* function) {
  const bool is_ours =
      list_length(function->objname) == 2 && strcmp(strVal(linitial(function->objname)), "outbox") == 0;
  return is_ours ? strVal(lsecond(function->objname)) : nullptr;
}

bool names_our_functions(Node* statement) {
  if (!IsA(statement, GrantStmt)) return false;
  const GrantStmt* grant = castNode(GrantStmt, statement);
  if (grant->targtype != ACL_TARGET_OBJECT ||
      (grant->objtype != OBJECT_FUNCTION && grant->objtype != OBJECT_PROCEDURE && grant->objtype != OBJECT_ROUTINE))
    return false;
  for (int i = 0; i < list_length(grant->objects); i++)
    if (our_name(list_nth_node(ObjectWithArgs, grant->objects, i))) return true;
  return false;
}

bool has_usable_sql() { return OidIsValid(pg::extension_oid()) && !pg::is_in_own_script() && !pg::is_sql_too_old(); }

ObjectWithArgs* with_arguments(const ObjectWithArgs* function, const oidvector* types) {
  ObjectWithArgs* made = makeNode(ObjectWithArgs);
  made->objname = function->objname;
  for (int i = 0; i < types->dim1; i++)
    made->objargs = lappend(made->objargs, makeTypeNameFromOid(types->values[i], -1));
  return made;
}

// The functions that the statement is to name in place of one that does not exist. If that one is not retired, it stays,
// and PostgreSQL reports it.
List* successors_of(ObjectWithArgs* function, const char* name) {
  const int count = list_length(function->objargs);
  auto* types = static_cast<Oid*>(palloc(sizeof(Oid) * count));
  constexpr bool may_be_gone = true;
  for (int i = 0; i < count; i++)
    types[i] = LookupTypeNameOid(nullptr, list_nth_node(TypeName, function->objargs, i), may_be_gone);
  const pg::Value arguments(OIDVECTOROID, PointerGetDatum(buildoidvector(types, count)));
  const pg::Result found =
      pg::as_owner([&] { return pg::sql("SELECT * FROM outbox._successors($1, $2)", name, arguments); });
  List* successors = NIL;
  for (const pg::Row& row : found)
    successors =
        lappend(successors,
                with_arguments(function, reinterpret_cast<oidvector*>(PG_DETOAST_DATUM(row.datum(1, OIDVECTOROID)))));
  return successors ? successors : list_make1(function);
}

// A private function is part of a role, and needs no successor.
void replace_missing_functions(GrantStmt* grant) {
  List* present = NIL;
  ListCell* cell;
  foreach (cell, grant->objects) {
    auto* function = lfirst_node(ObjectWithArgs, cell);
    const char* name = our_name(function);
    if (!name || function->args_unspecified || OidIsValid(LookupFuncWithArgs(grant->objtype, function, true)))
      present = lappend(present, function);
    else if (name[0] != '_')
      present = list_concat(present, successors_of(function, name));
    else
      ereport(NOTICE, (errmsg("private function outbox.%s does not exist with these arguments, skipping", name)));
  }
  grant->objects = present;
}

// Each script of pg_dump turns check_function_bodies off.
bool is_from_dump(ProcessUtilityContext context) {
  return context == PROCESS_UTILITY_TOPLEVEL && !check_function_bodies &&
         has_privs_of_role(GetUserId(), pg::extension_owner());
}

void complete_roles(const GrantStmt* grant) {
  for (int i = 0; i < list_length(grant->objects); i++)
    if (const char* name = our_name(list_nth_node(ObjectWithArgs, grant->objects, i)))
      pg::as_owner([name] { pg::sql("SELECT outbox._after_dumped_grant($1)", name); });
}

void grant_hook(PlannedStmt* pstmt, const char* text, bool read_only_tree, ProcessUtilityContext context,
                ParamListInfo params, QueryEnvironment* environment, DestReceiver* destination,
                QueryCompletion* completion) {
  const auto run = [&](PlannedStmt* statement) {
    (next_hook ? next_hook : standard_ProcessUtility)(statement, text, read_only_tree, context, params, environment,
                                                      destination, completion);
  };
  if (!names_our_functions(pstmt->utilityStmt) || !has_usable_sql()) return run(pstmt);
  const bool is_restoring = is_from_dump(context);
  // The jobs of pg_restore count on each having a function to itself, and would fail with "tuple concurrently updated".
  if (is_restoring) LockDatabaseObject(ExtensionRelationId, pg::extension_oid(), 0, ShareUpdateExclusiveLock);
  auto* copy = static_cast<PlannedStmt*>(copyObjectImpl(pstmt));
  GrantStmt* grant = castNode(GrantStmt, copy->utilityStmt);
  replace_missing_functions(grant);
  if (grant->objects == NIL) return;
  run(copy);
  if (is_restoring && grant->is_grant) complete_roles(grant);
}

}  // namespace

void define_grant_hook() {
  next_hook = ProcessUtility_hook;
  ProcessUtility_hook = grant_hook;
}

}  // namespace outbox::launcher
