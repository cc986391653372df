#include "send/deliver/gates/withheld_topics.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "table_hooks.hpp"

namespace outbox::deliver {

namespace {

// Server code. Returns topics and their reasons in turns.
List* scan_withheld(Snapshot snapshot) {
  Relation table = pg::try_open(pg::relation_oid(table_hooks::withheld_topics), AccessShareLock);
  if (!table) return NIL;
  pg::require_columns(table, {TEXTOID, TEXTOID}, 2);
  List* texts = NIL;
  SysScanDesc scan = systable_beginscan(table, InvalidOid, false, snapshot, 0, nullptr);
  while (HeapTuple row = systable_getnext(scan))
    for (const int column : {1, 2})
      texts = lappend(texts, TextDatumGetCString(pg::not_null(row, column, RelationGetDescr(table))));
  systable_endscan(scan);
  table_close(table, AccessShareLock);
  return texts;
}

}  // namespace

void WithheldTopics::read(Snapshot snapshot) {
  List* texts = pg::call([snapshot] { return scan_withheld(snapshot); });
  const auto before = std::exchange(reasons_, {});
  for (int i = 0; i < list_length(texts); i += 2)
    reasons_.emplace(static_cast<char*>(list_nth(texts, i)), static_cast<char*>(list_nth(texts, i + 1)));
  for (const auto& [topic, reason] : before)
    if (const std::string* now = reason_for(topic); !now || *now != reason) changed_.push_back(topic);
}

}  // namespace outbox::deliver
