#include "send/deliver/gates/pauses.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"

namespace outbox::deliver {

Pauses::Version Pauses::scan(Snapshot snapshot, List** patterns) {
  constexpr int pattern_column = 1;
  constexpr int time_column = 2;
  Version found;
  for (const Oid oid : {of_database_, of_topics_}) {
    Relation table = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
    if (!table) continue;
    const bool wants_patterns = patterns && oid == of_topics_;
    if (wants_patterns) pg::require_columns(table, {TEXTOID, TIMESTAMPTZOID}, 2);
    SysScanDesc rows = systable_beginscan(table, InvalidOid, false, snapshot, 0, nullptr);
    while (HeapTuple row = systable_getnext(rows)) {
      found.rows++;
      found.sum_of_xmins += HeapTupleHeaderGetRawXmin(row->t_data);
      if (!wants_patterns) continue;
      *patterns = lappend(*patterns, TextDatumGetCString(pg::not_null(row, pattern_column, RelationGetDescr(table))));
      newest_ = std::max(newest_, DatumGetTimestampTz(pg::not_null(row, time_column, RelationGetDescr(table))));
    }
    systable_endscan(rows);
    table_close(table, AccessShareLock);
  }
  return found;
}

void Pauses::read(Snapshot snapshot) {
  are_outdated_ = true;
  newest_ = 0;
  List* patterns = NIL;
  version_ = pg::call([&] {
    of_database_ = pg::relation_oid("_pause");
    of_topics_ = pg::relation_oid("_paused_topic");
    return scan(snapshot, &patterns);
  });
  names_.clear();
  prefixes_.clear();
  for (int i = 0; i < list_length(patterns); i++) {
    const std::string_view pattern = static_cast<char*>(list_nth(patterns, i));
    if (pattern.ends_with('*'))
      prefixes_.emplace_back(pattern.substr(0, pattern.size() - 1));
    else
      names_.emplace(pattern);
  }
  are_outdated_ = false;
}

void Pauses::check(Snapshot snapshot) {
  are_outdated_ |= pg::call([&] { return scan(snapshot, nullptr); }) != version_;
}

bool Pauses::matches(std::string_view topic) const {
  return names_.contains(topic) ||
         std::ranges::any_of(prefixes_, [topic](const std::string& prefix) { return topic.starts_with(prefix); });
}

}  // namespace outbox::deliver
