#include "base/pg/callee.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"

namespace outbox::pg {

Oid function_owner(Oid function) {
  HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
  if (!HeapTupleIsValid(tuple))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("function with OID %u does not exist", function)));
  const Oid owner = reinterpret_cast<Form_pg_proc>(GETSTRUCT(tuple))->proowner;
  ReleaseSysCache(tuple);
  return owner;
}

namespace {

// The function is known by its name. Where it was dropped, whoever may create in its schema can give that name to another one,
// which would run as the role that has registered the first. A superuser needs no such way.
void check_owner(const Registered& registered, const Purpose& purpose, const Callee& callee) {
  const Oid owner = function_owner(callee.function);
  if (owner == callee.role || superuser_arg(owner)) return;
  const char* name = GetUserNameFromId(owner, false);
  if (strcmp(name, registered.owner) == 0) return;
  ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                  errmsg("%s %s belongs to \"%s\" now, to \"%s\" when it was registered", purpose.what, registered.name,
                         name, registered.owner),
                  errhint("Review its definition, then %s", purpose.hint)));
}

}  // namespace

Callee look_up(const Registered& registered, const Purpose& purpose) {
  const Oid role = get_role_oid(registered.role, true);
  if (!OidIsValid(role))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
                    errmsg("role \"%s\", which has registered the %s, does not exist", registered.role, purpose.what),
                    errhint("%s", purpose.hint)));
  static Statement find{"SELECT pg_catalog.to_regprocedure($1), pg_catalog.to_regproc($2)"};
  const Row found = find(registered.name, purpose.registrar)[0];
  const Oid function = found.oid(1);
  const Oid setter = found.oid(2);
  if (!OidIsValid(function))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION), errmsg("%s %s does not exist", purpose.what, registered.name),
                    errhint("%s", purpose.hint)));
  check_owner(registered, purpose, {role, function});
  // Messages are shown to no one who had the right once.
  if (!may_execute(setter, role))
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("role \"%s\", which has registered the %s, is not %s %s", registered.role, purpose.what,
                           strchr("aeiou", *purpose.role_kind) ? "an" : "a", purpose.role_kind),
                    errhint("SELECT outbox.grant_%s('%s')", purpose.role_kind, quote_identifier(registered.role))));
  if (!may_execute(function, role))
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("role \"%s\" may not execute the %s %s", registered.role, purpose.what, registered.name),
                    errhint("GRANT EXECUTE ON FUNCTION %s TO %s", registered.name, quote_identifier(registered.role))));
  return {role, function};
}

void warn_of_owner(Oid function) {
  const Oid owner = function_owner(function);
  if (has_privs_of_role(owner, GetUserId()) || owner == extension_owner()) return;
  const char* name = format_procedure(function);
  const char* owner_name = GetUserNameFromId(owner, false);
  const char* role = GetUserNameFromId(GetUserId(), false);
  ereport(WARNING,
          (errmsg("function %s belongs to \"%s\" and will run as \"%s\"", name, owner_name, role),
           errdetail("Its owner can replace it at any time, and so run code with rights that it does not have."),
           errhint("Register it as its owner, if that role may do so, or take it over: ALTER FUNCTION %s OWNER TO %s.",
                   name, quote_identifier(role))));
}

namespace {

Datum show_acting_role(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  return CStringGetTextDatum(GetUserNameFromId(OidIsValid(acting_role) ? acting_role : GetSessionUserId(), false));
}

}  // namespace
}  // namespace outbox::pg

OUTBOX_SERVER_FUNCTION(outbox_acting_role, outbox::pg::show_acting_role);
