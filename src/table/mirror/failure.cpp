#include "table/mirror/failure.hpp"

#include "base/pg/hide_values.hpp"
#include "write/schema/catalog.hpp"

namespace outbox::mirror {

namespace {

bool is_raised_by(const ErrorData& error, const char* function) {
  return error.funcname && strcmp(error.funcname, function) == 0;
}

}  // namespace

// The list is of the errors whose messages name only objects. A trigger's RAISE may have any code and any text.
bool is_fault_of_record(const ErrorData& error, bool is_reading) {
  if (is_raised_by(error, "exec_stmt_raise") || is_raised_by(error, "raise_misfit")) return true;
  if (is_raised_by(error, "raise_needs_another_build")) return false;
  switch (ERRCODE_TO_CATEGORY(error.sqlerrcode)) {
    case ERRCODE_INSUFFICIENT_RESOURCES:
    case ERRCODE_SYSTEM_ERROR:
    case ERRCODE_TRANSACTION_ROLLBACK:
    case ERRCODE_INVALID_TRANSACTION_STATE:
      return false;
    // A slow trigger, or a foreign table that is away, would fail for the next record as well.
    case ERRCODE_OPERATOR_INTERVENTION:
    case ERRCODE_CONNECTION_EXCEPTION:
    case ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION:
    case ERRCODE_FDW_ERROR:
    case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
    case ERRCODE_INVALID_SCHEMA_NAME:
      return is_reading && error.sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE;
    default:
      break;
  }
  switch (error.sqlerrcode) {
    case ERRCODE_INSUFFICIENT_PRIVILEGE:
    case ERRCODE_UNDEFINED_TABLE:
    case ERRCODE_UNDEFINED_COLUMN:
    case ERRCODE_UNDEFINED_FUNCTION:
    case ERRCODE_DATA_CORRUPTED:
    case ERRCODE_INDEX_CORRUPTED:
      return is_reading;
    default:
      return true;
  }
}

bool is_cancel_request(const ErrorData& error) {
  return error.sqlerrcode == ERRCODE_QUERY_CANCELED && is_raised_by(error, "ProcessInterrupts") &&
         GetCurrentTimestamp() < get_timeout_finish_time(STATEMENT_TIMEOUT);
}

bool is_conflict(const ErrorData& error) {
  return error.sqlerrcode == ERRCODE_UNIQUE_VIOLATION || error.sqlerrcode == ERRCODE_EXCLUSION_VIOLATION;
}

void raise_misfit(const Misfit& misfit) {
  ereport(ERROR, (errcode(misfit.sqlstate), errmsg("%s", schema::in_database_encoding(misfit.text.c_str()))));
  pg_unreachable();
}

// An error that is not the record's is left to raise_for_all(), which needs its context.
void hide_values_of_table(ErrorData& error, Oid owner, bool is_resend) {
  if (is_resend ? pg::caller_has_privileges_of(owner) : !is_fault_of_record(error, false)) return;
  if (pg::hide_values(error))
    error.hint = pstrdup("The table's owner gets the whole error from outbox.resend_record().");
}

void explain_failure(ErrorData& error, const Column* column) {
  if (!error.message) error.message = pstrdup("unknown error");
  if (column) error.message = psprintf("column \"%s\": %s", column->name(), error.message);
  const bool is_unreadable = error.sqlerrcode == ERRCODE_INVALID_TEXT_REPRESENTATION ||
                             error.sqlerrcode == ERRCODE_CHARACTER_NOT_IN_REPERTOIRE ||
                             error.sqlerrcode == ERRCODE_UNTRANSLATABLE_CHARACTER;
  if (column && column->is_key && is_unreadable)
    error.hint = pstrdup(
        "If the topic is not keyed by this column, call outbox.mirror() with another key, or with mode => 'insert'.");
  if (is_conflict(error) && error.constraint_name)
    error.hint = psprintf(
        "Another row holds the value. If the original keeps it unique, drop the constraint or index \"%s\" in this "
        "copy.",
        error.constraint_name);
}

// The mirror's own statement is one line of the context, and names only objects that exist. A function can make a name of a value.
void raise_for_all(ErrorData& error) {
  const bool is_of_function =
      (error.context && strchr(error.context, '\n')) || error.sqlerrcode == ERRCODE_UNDEFINED_TABLE ||
      error.sqlerrcode == ERRCODE_INVALID_SCHEMA_NAME || error.sqlerrcode == ERRCODE_UNDEFINED_FUNCTION;
  if (is_of_function && error.sqlerrcode != ERRCODE_QUERY_CANCELED)
    ereport(ERROR, (errcode(error.sqlerrcode),
                    errmsg("a trigger or another function of the table has failed with SQLSTATE %s",
                           unpack_sql_state(error.sqlerrcode)),
                    errhint("Its message may quote a record. Write a row as the table's owner to see it.")));
  pg::hide_values(error);
  ReThrowError(&error);
}

void raise_timeout(int timeout_ms) {
  ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("a write to the table has taken more than %d ms", timeout_ms),
                  errhint("Look for a slow trigger. The mirror tries again with fewer records.")));
  pg_unreachable();
}

void raise_no_registry(int32 partition, int64 offset) {
  ereport(
      ERROR,
      (errcode(ERRCODE_UNDEFINED_OBJECT),
       errmsg("the record in partition %d at offset %lld needs a Schema Registry", partition,
              static_cast<long long>(offset)),
       errhint("Give the Kafka server the option \"schema.registry.url\", or skip the record with outbox.seek().")));
  pg_unreachable();
}

void raise_for_caller(ErrorData& error) {
  error.output_to_server = false;
  ReThrowError(&error);
}

}  // namespace outbox::mirror
