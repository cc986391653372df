// outbox.reset_for_tests(): removes all messages of a database, from the tables and from the memory of its workers. Server code.
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"
#include "settings.hpp"
#include "table_hooks.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::operate {

namespace {

Datum reset_for_tests(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  if (!settings::allow_data_loss)
    ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                    errmsg("outbox.reset_for_tests() is not allowed in this database"),
                    errdetail("It removes all messages, published or not, and outbox.allow_data_loss is off."),
                    errhint("If this is a database for tests: ALTER DATABASE %s SET outbox.allow_data_loss = on, as a "
                            "superuser, and connect again.",
                            quote_identifier(get_database_name(MyDatabaseId)))));
  PreventCommandIfReadOnly("outbox.reset_for_tests()");
  // A worker that stayed would publish what it has read ahead. The next one counts anew what is pending.
  if (shared::get()) process::take_alone(MyDatabaseId);
  enqueue::use_at_commit();
  pg::sql(table_hooks::before_reset);
  // The progress log stays: a cursor is a snapshot, which holds whatever the messages are.
  pg::sql(
      "TRUNCATE outbox._message, outbox._parked, outbox._parked_message, outbox._held_topic, outbox._overtaken, "
      "outbox._dead_letter, outbox._scheduled, outbox._released, outbox._seen, outbox._ack, outbox._consumed_id, "
      "outbox._dead_record, outbox._withdrawn, outbox._inbox, outbox._key_note, outbox._missing_ack, outbox._outcome");
  pg::sql(table_hooks::after_reset);
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::operate

OUTBOX_SERVER_FUNCTION(outbox_reset_for_tests, outbox::operate::reset_for_tests);
