#include "launcher/update.hpp"

#include <utility>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::launcher {

UpdateStatement before_statement(Node* statement) {
  if (!IsA(statement, AlterExtensionStmt) ||
      strcmp(reinterpret_cast<AlterExtensionStmt*>(statement)->extname, "outbox") != 0)
    return std::nullopt;
  // Whoever may not do it learns that from the statement.
  const Oid owner = pg::extension_owner();
  if (!OidIsValid(owner) || !superuser()) return std::nullopt;

  if (!superuser_arg(owner)) {
    const char* name = GetUserNameFromId(owner, false);
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("extension \"outbox\" belongs to \"%s\", who must be a superuser while it is updated", name),
                    errhint("ALTER ROLE %s SUPERUSER; ALTER EXTENSION outbox UPDATE; ALTER ROLE %s NOSUPERUSER;",
                            quote_identifier(name), quote_identifier(name))));
  }
  return pg::become(owner, pg::Restricted::no);
}

void after_statement(const UpdateStatement& update) {
  if (!update) return;
  pg::go_back(*update);
  enqueue::forget_open_segment();  // Each session looks at the catalogs again.
}

namespace {

// ---- for upgrade/begin.sql

Datum end_processes(FunctionCallInfo) {
  if (shared::get()) process::take_alone(MyDatabaseId);
  PG_RETURN_VOID();
}

// After an error, PostgreSQL resets the flag as it leaves the script.
Datum run_outside_script(PG_FUNCTION_ARGS) {
  const bool is_in_script = std::exchange(creating_extension, false);
  pg::sql(text_to_cstring(PG_GETARG_TEXT_PP(0)));
  creating_extension = is_in_script;
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::launcher

OUTBOX_SERVER_FUNCTION(outbox_run_outside_script, outbox::launcher::run_outside_script);
OUTBOX_SERVER_FUNCTION(outbox_end_processes, outbox::launcher::end_processes);
