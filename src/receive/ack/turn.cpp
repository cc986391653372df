// The two steps by which the answers and compensations of a message see each other. Each answer takes them, so they use no query.
// Server code.
#include "base/pg/error.hpp"
#include "receive/inbox/latest_row.hpp"

namespace outbox::consume {

namespace {

// An insert waits for an open transaction that has inserted the same key, also if that one has deleted it again. Unlike an advisory
// lock this takes no shared memory, so a transaction can acknowledge any number of messages.
bool enter_turn(Datum message_id, IndexUniqueCheck check) {
  PreventCommandIfReadOnly("an answer or a waiver");
  Relation table = table_open(pg::relation_oid("_ack_turn"), RowExclusiveLock);
  if (RelationGetNumberOfAttributes(table) != 1) elog(ERROR, "outbox._ack_turn was altered");
  Relation index = index_open(pg::primary_key_index(table), RowExclusiveLock);
  bool is_null = false;
  HeapTuple row = heap_form_tuple(RelationGetDescr(table), &message_id, &is_null);
  simple_heap_insert(table, row);
  const bool is_alone =
      index_insert(index, &message_id, &is_null, &row->t_self, table, check, false, BuildIndexInfo(index));
  CommandCounterIncrement();
  simple_heap_delete(table, &row->t_self);
  index_close(index, RowExclusiveLock);
  table_close(table, NoLock);
  return is_alone;
}

Datum take_turn(PG_FUNCTION_ARGS) {
  enter_turn(PG_GETARG_DATUM(0), UNIQUE_CHECK_YES);
  PG_RETURN_VOID();
}

// This check is that of a deferred constraint, which reports a possible conflict instead of waiting.
Datum try_turn(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(enter_turn(PG_GETARG_DATUM(0), UNIQUE_CHECK_PARTIAL)); }

// The arguments of the call are a message id and a consumer.
Datum row_of_answer(const char* table, FunctionCallInfo fcinfo) {
  CommandCounterIncrement();
  return latest_row(table, {{F_UUID_EQ, PG_GETARG_DATUM(0)}, {F_TEXTEQ, PG_GETARG_DATUM(1)}});
}

Datum noted_ack(PG_FUNCTION_ARGS) {
  const Datum row = row_of_answer("_missing_ack", fcinfo);
  fcinfo->isnull = !row;
  return row;
}

Datum is_acked(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(row_of_answer("_ack", fcinfo) != 0); }

}  // namespace
}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_take_turn, outbox::consume::take_turn);
OUTBOX_SERVER_FUNCTION(outbox_noted_ack, outbox::consume::noted_ack);
OUTBOX_SERVER_FUNCTION(outbox_is_acked, outbox::consume::is_acked);
OUTBOX_SERVER_FUNCTION(outbox_try_turn, outbox::consume::try_turn);
