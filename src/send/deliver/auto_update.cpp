#include "send/deliver/auto_update.hpp"

#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "settings.hpp"
#include "version.hpp"

namespace outbox::deliver {

void AutoUpdate::try_if_due(const std::string& installed) {
  if (installed.empty() || !settings::auto_update || !retry_.due()) return;
  retry_.later();
  const char* from = installed.c_str();
  // Not an error of the worker: it publishes with the SQL that is there.
  try {
    const process::Transaction transaction(true);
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
    process::control_changed = true;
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

}  // namespace outbox::deliver
