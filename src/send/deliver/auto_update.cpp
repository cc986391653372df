#include "send/deliver/auto_update.hpp"

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "settings.hpp"
#include "version.hpp"

namespace outbox::deliver {

bool AutoUpdate::try_if_due(const log::Situation& situation) {
  if (situation.earlier_version.empty() || !settings::auto_update || !retry_.due()) return false;
  retry_.later();
  const char* from = situation.earlier_version.c_str();
  char database[NAMEDATALEN] = "";
  // Not an error of the worker: it goes on as far as the SQL that is there allows.
  try {
    const process::Transaction transaction(true);
    pg::call([&database] {
      strlcpy(database, get_database_name(MyDatabaseId), sizeof database);
      // Not to the default version: files of a later library may be there before the server is restarted with it.
      pg::sql(psprintf("ALTER EXTENSION outbox UPDATE TO '%s'", sql_version));
    });
    transaction.commit();
    pg::call([from, &database] {
      ereport(LOG, (errmsg("outbox has updated its extension from version %s to %s in database \"%s\"", from,
                           sql_version, database)));
    });
    return true;
  } catch (const pg::ErrorInFlight&) {
    char text[512];
    pg::error_message(text, sizeof text, nullptr);
    pg::recover(false);
    if (told_ == text) return false;
    told_ = text;
    const char* why = text;
    const char* meanwhile = situation.state == shared::WorkerState::incompatible
                                ? "nothing is published, and calls of outbox fail"
                                : "messages are published as before";
    pg::call([from, why, meanwhile, &database] {
      ereport(LOG, (errmsg("outbox could not update its extension from version %s to %s in database \"%s\": %s", from,
                           sql_version, database, why),
                    errdetail("It is tried again. Meanwhile %s.", meanwhile),
                    errhint("Or call ALTER EXTENSION outbox UPDATE yourself, as a superuser.")));
    });
    return false;
  }
}

}  // namespace outbox::deliver
