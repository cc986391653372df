#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"
#include "send/message/progress.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::maintain {

namespace {

constexpr std::chrono::seconds summary_interval{5};
constexpr std::chrono::milliseconds beside_messages{250};  // some milliseconds of work each

// Server code. Nothing to do where somebody holds a conflicting lock, or the index is gone.
bool summarize_some(Oid table, std::initializer_list<AttrNumber> columns, BlockNumber* done) {
  constexpr int most_ms = 4;
  if (!OidIsValid(table) || !ConditionalLockRelationOid(table, ShareUpdateExclusiveLock)) return true;
  Relation relation = pg::try_open(table, NoLock);
  if (!relation) return true;
  const BlockNumber blocks = RelationGetNumberOfBlocks(relation);
  const Oid index_oid = pg::index_on(relation, BRIN_AM_OID, columns);
  relation_close(relation, NoLock);
  if (!OidIsValid(index_oid)) return true;
  Relation index = index_open(index_oid, AccessShareLock);
  const BlockNumber range = BrinGetPagesPerRange(index);
  index_close(index, AccessShareLock);
  if (blocks < *done) *done = 0;  // VACUUM FULL
  const TimestampTz began = GetCurrentTimestamp();
  for (; *done + range <= blocks; *done += range) {
    if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), most_ms)) return false;
    (void)DirectFunctionCall2(brin_summarize_range, ObjectIdGetDatum(index_oid), Int64GetDatum(*done));
  }
  return true;
}

}  // namespace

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
  else if (pg_atomic_read_u32(&self_->told) != 0)  // messages come first
    next_ += beside_messages;
  return wanted_ ? next_ : never;
}

// False: there is more to do.
bool Summaries::summarize_all(const Overview& log) {
  for (const log::Entry& entry : log.segments) {
    if (entry.kept || entry.row.generation != log.generation) continue;
    process::Transaction transaction(true);
    const bool messages = summarize(entry.messages, {enqueue::Column::id});
    const bool receipts = summarize(entry.progress, {message::first_id_column, message::last_id_column});
    transaction.commit();
    if (!messages || !receipts) return false;
  }
  return true;
}

// Summarises ranges that are filled since the last time, for some milliseconds at most. False: there is more to do. The range
// being filled is left out: once summarised, each insert would have to update the summary.
bool Summaries::summarize(Oid table, std::initializer_list<AttrNumber> columns) {
  BlockNumber* const done = &summarized_[table];
  return pg::call([table, columns, done] { return summarize_some(table, columns, done); });
}

}  // namespace outbox::maintain
