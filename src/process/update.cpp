#include "process/update.hpp"

#include "enqueue/message.hpp"
#include "pg/lookup.hpp"
#include "process/job.hpp"
#include "process/transaction.hpp"
#include "settings.hpp"
#include "version.hpp"

namespace outbox::process {

void Update::try_if_due(const std::string& installed) {
  if (installed.empty() || !settings::auto_update || !retry_.due()) return;
  retry_.later();
  const char* from = installed.c_str();
  // Not an error of the worker: it publishes with the SQL that is there.
  try {
    const Transaction transaction(true);
    // Not to the default version: files of a later library may be there before the server is restarted with it.
    char database[NAMEDATALEN] = "";
    pg::call([&database] {
      pg::sql(psprintf("ALTER EXTENSION outbox UPDATE TO '%s'", sql_version));
      strlcpy(database, get_database_name(MyDatabaseId), sizeof database);
    });
    transaction.commit();
    pg::call([from, &database] {
      ereport(LOG, (errmsg("outbox has updated its extension from version %s to %s in database \"%s\"", from,
                           sql_version, database)));
    });
    control_changed = true;
  } catch (const pg::ErrorInFlight&) {
    char text[512];
    pg::error_message(text, sizeof text, nullptr);
    pg::recover(false);
    if (told_ == text) return;
    told_ = text;
    const char* why = text;
    pg::call([from, why] {
      ereport(LOG, (errmsg("outbox could not update its extension from version %s to %s: %s", from, sql_version, why),
                    errdetail("It is tried again. Meanwhile messages are published as before."),
                    errhint("Or call ALTER EXTENSION outbox UPDATE yourself, as a superuser.")));
    });
  }
}

// ---- server code

UpdateStatement before_statement(Node* statement) {
  UpdateStatement update;
  if (!IsA(statement, AlterExtensionStmt) ||
      strcmp(reinterpret_cast<AlterExtensionStmt*>(statement)->extname, "outbox") != 0)
    return update;
  // Whoever may not do it learns that from the statement.
  const Oid owner = pg::extension_owner();
  if (!OidIsValid(owner) || !superuser()) return update;

  // As its owner, so that new objects belong to whom the others do, whichever superuser it is; and the functions that are called
  // here are the owner's.
  if (!superuser_arg(owner)) {
    const char* name = GetUserNameFromId(owner, false);
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("extension \"outbox\" belongs to \"%s\", who must be a superuser while it is updated", name),
                    errhint("ALTER ROLE %s SUPERUSER; ALTER EXTENSION outbox UPDATE; ALTER ROLE %s NOSUPERUSER;",
                            quote_identifier(name), quote_identifier(name))));
  }
  GetUserIdAndSecContext(&update.user, &update.security_context);
  SetUserIdAndSecContext(owner, update.security_context | SECURITY_LOCAL_USERID_CHANGE);

  // What the script grants is no part of a dump, so the rest is granted after it. The difference to what was granted before:
  // a right that somebody has taken away does not come back.
  update.granted = pg::sql("SELECT outbox._producer_rights(), outbox._operator_rights()").begin();
  if (!pg::sql("SELECT pg_catalog.to_regprocedure('outbox._subscriber_rights()')")[0].is_null(1))
    update.of_subscribers = pg::sql("SELECT outbox._subscriber_rights()").begin();
  return update;
}

void after_statement(const UpdateStatement& update) {
  if (!update.granted) return;
  pg::sql("SELECT outbox._grant_new_rights($1, $2)", pg::Value(TEXTARRAYOID, update.granted->datum(1)),
          pg::Value(TEXTARRAYOID, update.granted->datum(2)));
  if (update.of_subscribers)
    pg::sql("SELECT outbox._grant_new('outbox._subscriber()', outbox._subscriber_rights(), $1)",
            pg::Value(TEXTARRAYOID, update.of_subscribers->datum(1)));
  SetUserIdAndSecContext(update.user, update.security_context);
  enqueue::forget_open_segment();  // every process of ours looks at the catalogs again
}

}  // namespace outbox::process
