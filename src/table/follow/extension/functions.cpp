// The C functions of table/follow/ that SQL calls. Each of them changes the role. Server code.
#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "receive/call/caller.hpp"

namespace outbox::follow {

namespace {

using pg::argument;

// Producers may call this function, and outbox._own_schemas shows whether the schema is theirs.
Datum follow_schema(PG_FUNCTION_ARGS) {
  const pg::Value schema = argument(fcinfo, NAMEOID, 0);
  if (pg::sql("SELECT FROM outbox._own_schemas WHERE schema OPERATOR(pg_catalog.=) $1", schema).count == 0)
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied to follow the schema"),
                    errdetail("Only a role that owns all of its captured tables may do that."),
                    errhint("Call outbox.capture_schema() as that role.")));
  const char* caller = GetUserNameFromId(GetUserId(), false);
  pg::as_owner([&] {
    pg::sql("SELECT outbox._follow_original($1, $2, $3, $4)", caller, schema, argument(fcinfo, BOOLOID, 1),
            argument(fcinfo, TEXTOID, 2));
  });
  PG_RETURN_VOID();
}

Datum mirror_schema(PG_FUNCTION_ARGS) {
  constexpr const char* select =
      "SELECT outbox._mirror_or_follow($1, $2, outbox._schema_for_copy($1, $3::pg_catalog.text, $6 AND $8 IS NOT "
      "NULL), "
      "$4, $5, $6, $7, outbox._schema_named('from_schema', $8), $9)";
  const auto at = [fcinfo](Oid type, int i) { return argument(fcinfo, type, i); };
  return consume::register_for_caller(select, consume::argument(fcinfo, 0), at(TEXTARRAYOID, 1), at(TEXTOID, 2),
                                      at(BOOLOID, 3), at(TEXTOID, 4), at(TEXTOID, 5), at(TEXTARRAYOID, 6))
      .datum(1, INT4OID);
}

// Only outbox._finds_rows_as() declares the result.
Datum run_as(PG_FUNCTION_ARGS) {
  const char* statement = text_to_cstring(PG_GETARG_TEXT_PP(1));
  const int guc_level = NewGUCNestLevel();
  const uint64 rows =
      pg::as_role(PG_GETARG_OID(0), pg::Restricted::yes, [statement] { return pg::sql(statement).count; });
  AtEOXact_GUC(false, guc_level);
  PG_RETURN_BOOL(rows > 0);
}

}  // namespace

}  // namespace outbox::follow

OUTBOX_SERVER_FUNCTION(outbox_follow_schema, outbox::follow::follow_schema);
OUTBOX_SERVER_FUNCTION(outbox_mirror_schema, outbox::follow::mirror_schema);
OUTBOX_SERVER_FUNCTION(outbox_run_as, outbox::follow::run_as);
