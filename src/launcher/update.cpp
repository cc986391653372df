#include "launcher/update.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::launcher {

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
  update.before = pg::become(owner, pg::Restricted::no);

  // What the script grants is no part of a dump, so the rest is granted after it. The difference to what was granted before:
  // a right that somebody has taken away does not come back.
  update.granted = pg::sql("SELECT outbox._producer_rights(), outbox._operator_rights()").begin();
  if (strcmp(pg::extension_version(), "0.3") >= 0)
    update.of_subscribers = pg::sql("SELECT outbox._subscriber_rights()").begin();
  return update;
}

void after_statement(const UpdateStatement& update) {
  if (!update.granted) return;
  pg::sql("SELECT outbox._grant_new_rights($1, $2)", update.granted->value(1), update.granted->value(2));
  if (update.of_subscribers)
    pg::sql("SELECT outbox._grant_new('outbox._subscriber()', outbox._subscriber_rights(), $1)",
            update.of_subscribers->value(1));
  pg::go_back(update.before);
  enqueue::forget_open_segment();  // every process of ours looks at the catalogs again
}

}  // namespace outbox::launcher
