// outbox.verify_table(). Server code.
#include "base/pg/error.hpp"
#include "table/capture/state.hpp"
#include "table/compare/tally.hpp"

namespace outbox::compare {

namespace {

Datum verify_table(PG_FUNCTION_ARGS) {
  if (PG_ARGISNULL(0))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("source must not be null"),
                    errdetail("It is the table that is compared with its topic."), errhint("See outbox.captures.")));
  if (RecoveryInProgress())
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("cannot execute outbox.verify_table() during recovery"),
                    errdetail("A standby may lack the newest changes."), errhint("Call it on the primary.")));
  require_reader();
  Tally tally;
  const TakeDifference add = [](const Difference& found, void* to) {
    static_cast<Tally*>(to)->add(found.kind, found.key);
  };
  const int64 rows = find_differences(PG_GETARG_OID(0), add, &tally).rows;
  if (tally.is_empty() && !XactReadOnly)
    capture::call_state("SELECT outbox._remember_equality($1)", pg::oid_value(PG_GETARG_OID(0)));
  return tally.result(fcinfo, rows);
}

}  // namespace
}  // namespace outbox::compare

OUTBOX_SERVER_FUNCTION(outbox_verify_table, outbox::compare::verify_table);
