#include "table/capture/backfill/chunk.hpp"

#include "base/citus/citus.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/send/key_index.hpp"
#include "table/capture/send/send.hpp"
#include "table/capture/state.hpp"

namespace outbox::capture {

namespace {

// The row of outbox._backfill. Partitions are taken one after the other, in the order of their OIDs.
struct Position {
  Oid leaf;
  Oid index;
  ArrayType* last_key;  // as text, in the order of that index; nullptr: before the first row
  Progress progress;
};

class Chunk {
 public:
  Chunk(Relation leaf, Oid function, Position& position)
      : leaf_(leaf), table_(leaf, function), index_(leaf, require_index(leaf, position)), position_(position) {}

  // True if the leaf has no more rows.
  bool send_rows() {
    bool ended = false;
    table_.send_many([&] {
      ended = index_.walk(parse_last_key(), GetActiveSnapshot(), row_, [this] { return take_row(); });
      if (!TTS_EMPTY(last_)) note_last_key();
    });
    for (TupleTableSlot* slot : {row_, locked_, last_}) ExecDropSingleTupleTableSlot(slot);
    index_.close();
    return ended;
  }

 private:
  // The position in another index says nothing about this one.
  Oid require_index(Relation leaf, Position& position) const {
    const Oid index = require_unique_index(leaf, table_.definition().key);
    if (index != position.index) position.last_key = nullptr;
    return position.index = index;
  }

  [[nodiscard]] Datum* parse_last_key() const {
    if (!position_.last_key) return nullptr;
    Datum* values = nullptr;
    int count = 0;
    deconstruct_array(position_.last_key, TEXTOID, -1, false, TYPALIGN_INT, &values, nullptr, &count);
    if (count != index_.size()) return nullptr;
    for (int i = 0; i < count; i++) {
      Oid input = InvalidOid;
      Oid parameter = InvalidOid;
      getTypeInputInfo(getBaseType(index_.column(i)->atttypid), &input, &parameter);
      values[i] = OidInputFunctionCall(input, TextDatumGetCString(values[i]), parameter, -1);
    }
    return values;
  }

  void note_last_key() {
    Datum* values = index_.values_of(last_);
    for (int i = 0; i < index_.size(); i++) {
      Oid output = InvalidOid;
      bool is_varlena = false;
      getTypeOutputInfo(index_.column(i)->atttypid, &output, &is_varlena);
      values[i] = CStringGetTextDatum(OidOutputFunctionCall(output, values[i]));
    }
    position_.last_key = construct_array(values, index_.size(), TEXTOID, -1, false, TYPALIGN_INT);
  }

  // False: the chunk ends, with this row or before it. A row outside the condition needs no lock: the trigger sends it if it enters.
  bool take_row() {
    CHECK_FOR_INTERRUPTS();
    MemoryContext before = MemoryContextSwitchTo(of_row_);
    const TM_Result result =
        table_.includes(row_) ? lock_newest_version(leaf_, row_->tts_tid, locked_, !has_locks_) : TM_Deleted;
    if (result == TM_Ok) {
      has_locks_ = true;
      if (table_.includes(locked_)) {
        bytes_ += send(table_, Operation::read, nullptr, locked_);
        position_.progress.rows++;
      }
    }
    MemoryContextSwitchTo(before);
    MemoryContextReset(of_row_);
    if (result == TM_WouldBlock) return false;
    ExecCopySlot(last_, row_);
    return ++rows_ < most_rows() && bytes_ < most_bytes;
  }

  Relation leaf_;
  Table table_;
  KeyIndex index_;
  Position& position_;
  MemoryContext of_row_ = make_row_context();
  TupleTableSlot* row_ = table_slot_create(leaf_, nullptr);
  TupleTableSlot* locked_ = table_slot_create(leaf_, nullptr);
  TupleTableSlot* last_ = table_slot_create(leaf_, nullptr);  // the last row that is done
  bool has_locks_ = false;
  int rows_ = 0;
  int64 bytes_ = 0;
};

// InvalidOid after the last one.
Oid leaf_after(Relation table, Oid done) {
  List* members = leaves_here(table);
  Oid next = InvalidOid;
  ListCell* cell;
  foreach (cell, members) {
    const Oid member = lfirst_oid(cell);
    if (member > done && (!OidIsValid(next) || member < next)) next = member;
  }
  return next;
}

// True also if the leaf was dropped or detached meanwhile.
bool ends_leaf(Oid captured, Oid function, Position& position) {
  Relation leaf = OidIsValid(position.leaf) ? try_table_open(position.leaf, RowShareLock) : nullptr;
  if (!leaf) return true;
  const std::optional<Definition> definition = definition_of(leaf, function);
  PushActiveSnapshot(GetLatestSnapshot());
  const bool ended = !definition || definition->table != captured || Chunk(leaf, function, position).send_rows();
  PopActiveSnapshot();
  table_close(leaf, NoLock);
  return ended;
}

// The workers of Citus come before the first leaf. Meanwhile the place of the last key holds a digest of where their shards are.
bool are_workers_done(Oid table, Position& position) {
  if (OidIsValid(position.leaf) || !citus::is_distributed(table) || !citus::is_coordinator()) return true;
  const pg::Row row = call_state("SELECT * FROM outbox._backfill_workers($1, $2)", pg::oid_value(table),
                                 pg::Value(TEXTARRAYOID, PointerGetDatum(position.last_key), !position.last_key))[0];
  position.last_key = DatumGetArrayTypeP(row.datum(1, TEXTARRAYOID));
  position.progress.rows = row.int8(2);
  return row.boolean(3);
}

// 0 except for a distributed table at the coordinator of Citus.
uint32 digest_of_shards(Relation table) {
  if (!citus::is_distributed(RelationGetRelid(table)) || !citus::is_coordinator()) return 0;
  List* shards = leaves_here(table);
  uint32 digest = 0;
  for (int i = 0; i < list_length(shards); i++) digest ^= murmurhash32(list_nth_oid(shards, i));
  return digest | 1;
}

// A shard that leaves the coordinator goes to a worker that has finished, so the backfill begins anew. It also does if an earlier call
// was interrupted in the coordinator's shards, since it is not known which were here then.
void advance(Relation table, Oid captured, Oid function, Position& position, uint32 shards) {
  if (!OidIsValid(position.leaf)) shards = digest_of_shards(table);
  if (!are_workers_done(RelationGetRelid(table), position)) return;
  if (ends_leaf(captured, function, position)) {
    position.leaf = leaf_after(table, position.leaf);
    position.last_key = nullptr;
    position.progress.finished = !OidIsValid(position.leaf);
  }
  position.progress.shards = digest_of_shards(table);
  if (position.progress.shards != shards) position = {};
}

}  // namespace

Progress send_chunk(Oid oid, bool may_begin, uint32 shards) {
  const Oid function = trigger_function();
  require_ownership(oid);
  Relation table = relation_open(oid, RowShareLock);
  const Definition definition = require_definition(table, function);
  require_key(definition);
  refuse_for_shards(oid, definition);
  const Oid captured = definition.table;
  require_ownership(captured);
  const Oid trigger = triggers_of(table, function).rows->tgoid;
  const pg::Row row =
      call_state("SELECT leaf, index, last_key, rows, finished_at IS NOT NULL FROM outbox._lock_backfill($1, $2, $3)",
                 pg::oid_value(oid), pg::oid_value(trigger), may_begin)[0];
  Position position{row.oid(1),
                    row.oid(2),
                    row.is_null(3) ? nullptr : DatumGetArrayTypeP(row.datum(3, TEXTARRAYOID)),
                    {row.int8(4), row.boolean(5), row.int8(4) > 0}};
  if (!position.progress.finished) {
    advance(table, captured, function, position, shards);
    call_state("SELECT outbox._note_backfill($1, $2, $3, $4, $5, $6)", pg::oid_value(oid), pg::oid_value(position.leaf),
               pg::oid_value(position.index),
               pg::Value(TEXTARRAYOID, PointerGetDatum(position.last_key), !position.last_key), position.progress.rows,
               position.progress.finished);
  }
  relation_close(table, NoLock);
  return position.progress;
}

}  // namespace outbox::capture
