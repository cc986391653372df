#include <algorithm>
#include <utility>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

namespace {

constexpr std::chrono::seconds summary_interval{5};
constexpr std::chrono::milliseconds beside_messages{250};  // some milliseconds of work each

// Each insert into a page with a summary would write that summary again, 7 kB for the keys. Sessions fill pages of their
// own, and so are some pages behind the end.
constexpr BlockNumber pages_of_writers = 256;

// Server code. An operator's own may call functions, which are not for this process to run.
List* brin_indexes_of(Relation table) {
  List* found = NIL;
  const List* all = RelationGetIndexList(table);
  for (int i = 0; i < list_length(all); i++) {
    Relation index = index_open(list_nth_oid(all, i), AccessShareLock);
    if (index->rd_rel->relam == BRIN_AM_OID && index->rd_index->indisvalid &&
        heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, nullptr) &&
        heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, nullptr))
      found = lappend_oid(found, RelationGetRelid(index));
    index_close(index, AccessShareLock);
  }
  return found;
}

// Server code. Nothing to do where somebody holds a conflicting lock.
bool summarize_some(Oid table, BlockNumber range, BlockNumber left_out, BlockNumber* done) {
  constexpr int most_ms = 4;
  if (!OidIsValid(table) || !ConditionalLockRelationOid(table, ShareUpdateExclusiveLock)) return true;
  Relation relation = pg::try_open(table, NoLock);
  if (!relation) return true;
  const BlockNumber blocks = RelationGetNumberOfBlocks(relation);
  const List* indexes = brin_indexes_of(relation);
  if (blocks < *done) *done = 0;  // VACUUM FULL
  const TimestampTz began = GetCurrentTimestamp();
  const auto has_more = [&] { return *done + range + left_out <= blocks; };
  for (; has_more() && !TimestampDifferenceExceeds(began, GetCurrentTimestamp(), most_ms); *done += range) {
    // The free space map would send small rows into the gaps of these pages.
    for (BlockNumber page = *done; left_out > 0 && page < *done + range; page++)
      RecordPageWithFreeSpace(relation, page, 0);
    for (int i = 0; i < list_length(indexes); i++)
      (void)DirectFunctionCall2(brin_summarize_range, ObjectIdGetDatum(list_nth_oid(indexes, i)), Int64GetDatum(*done));
  }
  relation_close(relation, NoLock);
  return !has_more();
}

}  // namespace

void summarize_rest(Oid table) {
  if (!OidIsValid(table) || !ConditionalLockRelationOid(table, ShareUpdateExclusiveLock)) return;
  Relation relation = pg::try_open(table, NoLock);
  if (!relation) return;
  const List* indexes = brin_indexes_of(relation);
  for (int i = 0; i < list_length(indexes); i++)
    (void)DirectFunctionCall1(brin_summarize_new_values, ObjectIdGetDatum(list_nth_oid(indexes, i)));
  relation_close(relation, NoLock);
}

Clock::time_point Summaries::turn(const Overview& log) {
  if (!wanted_) return never;
  if (next_ > Clock::now()) return next_;
  std::erase_if(summarized_, [&log](const auto& done) {
    return std::ranges::none_of(log.segments, [&done](const log::Entry& entry) {
      return entry.messages == done.first || entry.progress == done.first;
    });
  });
  wanted_ = !summarize_all(log);
  next_ = Clock::now();
  if (!wanted_)
    next_ += summary_interval;
  else if (pg_atomic_read_u32(&self_->told) != 0 || is_publishing())  // messages come first
    next_ += beside_messages;
  return wanted_ ? next_ : never;
}

// A backlog that does not shrink, as in an outage, is the one that people search.
bool Summaries::is_publishing() {
  const std::int64_t before = std::exchange(backlog_, shared::backlog_of(database_).messages);
  return backlog_ > 0 && backlog_ != before;
}

// False: there is more to do. The sizes of the ranges are those of write/log/roll.sql.
bool Summaries::summarize_all(const Overview& log) {
  for (const log::Entry& entry : log.segments) {
    if (entry.kept || entry.row.generation != log.generation) continue;
    process::Transaction transaction(true);
    const bool messages = summarize(entry.messages, 32, entry.row.state == log::State::open ? pages_of_writers : 0);
    const bool receipts = summarize(entry.progress, 8, 0);
    transaction.commit();
    if (!messages || !receipts) return false;
  }
  return true;
}

// Summarises ranges that are filled since the last time, for some milliseconds at most. False: there is more to do. The range
// being filled is left out: once summarised, each insert would have to update the summary.
bool Summaries::summarize(Oid table, BlockNumber range, BlockNumber left_out) {
  BlockNumber* const done = &summarized_[table];
  return pg::call([=] { return summarize_some(table, range, left_out, done); });
}

}  // namespace outbox::maintain
