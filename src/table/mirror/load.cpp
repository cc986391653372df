#include "table/mirror/load.hpp"

#include <algorithm>
#include <array>

#include "base/citus/citus.hpp"
#include "base/pg/error.hpp"

namespace outbox::mirror {

namespace {

// Server code. A table without a page may be a shell, whose rows an extension such as TimescaleDB stores elsewhere. An owner can
// revoke its own rights.
bool is_plain(Relation table) {
  const FormData_pg_class* form = table->rd_rel;
  constexpr AclMode rights = ACL_SELECT | ACL_INSERT;
  return form->relam == HEAP_TABLE_AM_OID && !form->relispartition && !form->relhassubclass && !form->relrowsecurity &&
         RelationGetNumberOfBlocks(table) > 0 && !citus::is_distributed(form->oid) &&
         pg_class_aclmask(form->oid, GetUserId(), rights, ACLMASK_ALL) == rights;
}

// Server code. Searches only the index of the key, so a row that was deleted may still count.
class KeySearch {
 public:
  KeySearch(const Target& target, Relation table) : index_(index_open(target.key_index, AccessShareLock)) {
    for (int i = 0; i < size(); i++) {
      const Ordered& part = *std::ranges::find(target.key, column(i), &Ordered::column);
      ScanKeyEntryInitialize(&keys_[i], 0, static_cast<AttrNumber>(i + 1), BTEqualStrategyNumber, InvalidOid,
                             part.collation, get_opcode(part.sql_operator), 0);
    }
    scan_ = pg::begin_index_scan(table, index_, SnapshotAny, size());
  }

  bool may_have_row(const Change& change) {
    for (int i = 0; i < size(); i++) keys_[i].sk_argument = change.values[column(i)];
    index_rescan(scan_, keys_, size(), nullptr, 0);
    return index_getnext_tid(scan_, ForwardScanDirection) != nullptr;
  }

  void close() {
    index_endscan(scan_);
    index_close(index_, NoLock);
  }

 private:
  [[nodiscard]] int size() const { return index_->rd_index->indnkeyatts; }
  [[nodiscard]] int column(int place) const { return index_->rd_index->indkey.values[place] - 1; }

  Relation index_;
  ScanKeyData keys_[INDEX_MAX_KEYS];
  IndexScanDesc scan_;
};

// Server code. If the first and the last key have rows, most of the others do, and they are not searched for twice.
void find_new_rows(const Target& target, Relation table, std::span<const Change* const> alike,
                   std::span<char> are_new) {
  if (target.appends()) {
    std::ranges::fill(are_new, true);
    return;
  }
  KeySearch search(target, table);
  if (!search.may_have_row(*alike.front()) || !search.may_have_row(*alike.back()))
    std::ranges::transform(alike, are_new.begin(), [&search](const Change* one) { return !search.may_have_row(*one); });
  search.close();
}

// failure.cpp tells the error of a function by a second line of context, behind that of the statement.
void stand_for_statement(void* /*unused*/) { errcontext("load of new rows"); }

// Server code.
void load_some(std::span<const Change* const> rows, TupleTableSlot** slots, ResultRelInfo* result, EState* estate) {
  CHECK_FOR_INTERRUPTS();
  Relation table = result->ri_RelationDesc;
  const int count = static_cast<int>(rows.size());
  for (int i = 0; i < count; i++) {
    TupleTableSlot* slot = ExecClearTuple(slots[i]);
    std::copy_n(rows[i]->values, RelationGetNumberOfAttributes(table), slot->tts_values);
    std::copy_n(rows[i]->nulls, RelationGetNumberOfAttributes(table), slot->tts_isnull);
    ExecStoreVirtualTuple(slot)->tts_tableOid = RelationGetRelid(table);
    if (RelationGetDescr(table)->constr) ExecConstraints(result, slot, estate);
    ResetPerTupleExprContext(estate);
  }
  table_multi_insert(table, slots, count, GetCurrentCommandId(true), 0, nullptr);
  for (int i = 0; i < count; i++) {
    pg::insert_index_tuples(result, slots[i], estate);
    ResetPerTupleExprContext(estate);
  }
}

}  // namespace

std::vector<const Change*> take_new_rows(const Target& target, std::vector<const Change*>& alike) {
  constexpr std::size_t many = 8;
  const auto is_filled = [](bool is_given, const Column& column) {
    return column.attribute->attisdropped || (is_given && column.is_writable());
  };
  if (alike.size() < many || target.has_triggers || !std::ranges::equal(alike[0]->given, target.columns, is_filled))
    return {};
  std::vector<char> are_new(alike.size());
  pg::call([&] {
    Relation table = table_open(target.oid, RowExclusiveLock);
    if (is_plain(table)) find_new_rows(target, table, alike, are_new);
    table_close(table, NoLock);
  });
  std::vector<const Change*> new_rows;
  for (std::size_t i = 0; const Change* change : std::exchange(alike, {}))
    (are_new[i++] != 0 && !change->input->is_overtaken ? new_rows : alike).push_back(change);
  return new_rows;
}

// A constraint's function gets a snapshot of its own, as in a statement.
void load_rows(const Target& target, std::span<const Change* const> rows) {
  if (rows.empty()) return;
  pg::call([&] {
    ErrorContextCallback context{error_context_stack, stand_for_statement, nullptr};
    error_context_stack = &context;
    CommandCounterIncrement();
    PushActiveSnapshot(GetTransactionSnapshot());
    Relation table = table_open(target.oid, RowExclusiveLock);
    EState* estate = CreateExecutorState();
    MemoryContext before = MemoryContextSwitchTo(estate->es_query_cxt);
    ResultRelInfo result;
    InitResultRelInfo(&result, table, 0, nullptr, 0);
    ExecOpenIndices(&result, false);
    std::array<TupleTableSlot*, 100> slots{};
    for (std::size_t i = 0; i < std::min(slots.size(), rows.size()); i++)
      slots.at(i) = table_slot_create(table, &estate->es_tupleTable);
    for (std::size_t done = 0; done < rows.size(); done += slots.size())
      load_some(rows.subspan(done, std::min(slots.size(), rows.size() - done)), slots.data(), &result, estate);
    ExecCloseIndices(&result);
    ExecResetTupleTable(estate->es_tupleTable, false);
    MemoryContextSwitchTo(before);
    FreeExecutorState(estate);
    table_close(table, NoLock);
    PopActiveSnapshot();
    CommandCounterIncrement();
    error_context_stack = context.previous;
  });
}

}  // namespace outbox::mirror
