#include "operate/maintain/payload_removal.hpp"

#include <algorithm>
#include <span>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "operate/maintain/archive.hpp"
#include "operate/maintain/drained.hpp"
#include "send/message/fingerprint.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::maintain {

namespace {

// `topics` are sorted.
HeapTuple without_payload(HeapTuple row, TupleDesc desc, std::span<const Datum> topics) {
  enqueue::Field payload;
  enqueue::Field headers;
  payload.value = heap_getattr(row, enqueue::Column::payload, desc, &payload.null);
  headers.value = heap_getattr(row, enqueue::Column::headers, desc, &headers.null);
  const std::string_view topic = pg::view_of(pg::not_null(row, enqueue::Column::topic, desc));
  if (payload.null || !std::ranges::binary_search(topics, topic, {}, pg::view_of)) return heap_copytuple(row);
  const auto digest = static_cast<long long>(message::digest_of(pg::view_of(payload.value)));
  const Datum mark =
      DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf("{\"%s\": %lld}", message::removed_header, digest)));
  int columns[] = {enqueue::Column::payload, enqueue::Column::headers};
  Datum values[] = {0, headers.null ? mark : DirectFunctionCall2(jsonb_concat, headers.value, mark)};
  bool nulls[] = {true, false};
  return heap_modify_tuple_by_cols(row, desc, lengthof(columns), columns, values, nulls);
}

// The rows keep their order, on which the BRIN index relies.
void copy_rows(Relation from, Relation to, Datum topics) {
  Datum* names = nullptr;
  int count = 0;
  deconstruct_array(DatumGetArrayTypeP(topics), TEXTOID, -1, false, TYPALIGN_INT, &names, nullptr, &count);
  MemoryContext of_row = AllocSetContextCreate(CurrentMemoryContext, "outbox removal", ALLOCSET_DEFAULT_SIZES);
  BulkInsertState bulk = GetBulkInsertState();
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  TableScanDesc scan = table_beginscan_strat(from, snapshot, 0, nullptr, true, false);
  while (HeapTuple row = heap_getnext(scan, ForwardScanDirection)) {
    CHECK_FOR_INTERRUPTS();
    MemoryContext before = MemoryContextSwitchTo(of_row);
    heap_insert(to, without_payload(row, RelationGetDescr(from), {names, static_cast<std::size_t>(count)}),
                GetCurrentCommandId(true), HEAP_INSERT_SKIP_FSM | HEAP_INSERT_FROZEN, bulk);
    MemoryContextSwitchTo(before);
    MemoryContextReset(of_row);
  }
  table_endscan(scan);
  UnregisterSnapshot(snapshot);
  FreeBulkInsertState(bulk);
}

// A waiting lock would hold up every reader behind it, so this waits two seconds at most for a moment between them.
template <class F>
bool between_readers(F attempt) {
  for (int i = 0; i < 200; i++) {
    if (attempt()) return true;
    CHECK_FOR_INTERRUPTS();
    pg_usleep(10'000);
  }
  return false;
}

Datum payload_digest(PG_FUNCTION_ARGS) {
  PG_RETURN_INT64(static_cast<int64>(message::digest_of(pg::view_of(PG_GETARG_DATUM(0)))));
}

}  // namespace

int32 read_removal_rules() { return pg::sql("SELECT outbox._removal_rules()")[0].int4(1); }

Datum topics_to_remove(int32 segment) {
  const pg::Row row = pg::sql("SELECT outbox._topics_to_remove($1)", segment)[0];
  return row.is_null(1) ? 0 : row.datum(1, TEXTARRAYOID);
}

// Beside a dump the copy would be in vain. An exclusive lock could tell that too, but a standby would keep it until the commit.
bool remove_payloads(const log::Entry& entry, Datum topics) {
  const Oid table = entry.messages;
  if (!between_readers(
          [=] { return !is_held_against(table, AccessExclusiveLock) && ConditionalLockRelationOid(table, ShareLock); }))
    return false;
  Relation old = pg::try_open(table, NoLock);
  if (!old || pg::leaf_oid("_message", entry.row.segment) != table) return false;
  enqueue::require_shape(old);
  const char persistence = old->rd_rel->relpersistence;
  Relation copy = table_open(pg::make_new_heap(old, ShareLock), AccessExclusiveLock);
  const Oid copy_oid = RelationGetRelid(copy);
  copy_rows(old, copy, topics);
  table_close(copy, NoLock);
  List* indexes = RelationGetIndexList(old);
  table_close(old, NoLock);
  if (!between_readers([=] { return ConditionalLockRelationOid(table, AccessExclusiveLock); }) ||
      !drop_index_of_window(table))
    return false;
  // The swap rebuilds the indexes while readers wait. This one takes seconds, so it is created again afterwards.
  if (!drop_index(log::index_of_keys(entry.row.segment))) return false;
  pg::swap_heaps(table, copy_oid, persistence);
  // The statistics may have samples of payloads: those of a segment that 0.3 has opened, and those of an index on an expression.
  for (int i = 0; i < list_length(indexes); i++) RemoveStatistics(list_nth_oid(indexes, i), 0);
  RemoveStatistics(table, enqueue::Column::payload);
  return true;
}

}  // namespace outbox::maintain

OUTBOX_SERVER_FUNCTION(outbox_payload_digest, outbox::maintain::payload_digest);
