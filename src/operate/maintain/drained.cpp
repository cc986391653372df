#include "operate/maintain/drained.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "send/claim/server_snapshot.hpp"

namespace outbox::maintain {

bool is_held_against(Oid table, LOCKMODE mode) {
  if (!OidIsValid(table)) return false;
  LOCKTAG tag;
  SET_LOCKTAG_RELATION(tag, MyDatabaseId, table);
  int count = 0;
  VirtualTransactionId* holders = GetLockConflicts(&tag, mode, &count);
  // Outside a transaction it is allocated in a context that nobody resets.
  pfree(holders);
  return count > 0;
}

void note_quiet(const log::Entry& entry) {
  Snapshot after = pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
  const Datum moment = claim::to_datum(claim::from_server(after));
  pg::call([&] {
    UnregisterSnapshot(after);
    log::add_event(entry.row.segment, "quiet", moment, nullptr);
  });
}

std::vector<LaneCursor> cursors_of(const log::Entry& entry, const log::Log& log, Snapshot snapshot) {
  std::vector<log::Segment> rows;
  rows.reserve(static_cast<std::size_t>(log.count));
  for (int i = 0; i < log.count; i++) rows.push_back(log.entries[i].row);
  const log::Segments all{rows.data(), static_cast<int>(rows.size())};
  const log::Lanes lanes = pg::call([&] { return log::read_lanes_of_all(entry.row.layout, snapshot); });
  std::vector<LaneCursor> cursors;
  cursors.reserve(static_cast<std::size_t>(lanes.count));
  for (int i = 0; i < lanes.count; i++)
    cursors.push_back({lanes.lanes[i], message::read_cursor(all, entry.row.group(), lanes.lanes[i], snapshot)});
  return cursors;
}

bool is_published(const log::Entry& entry, const std::vector<LaneCursor>& cursors) {
  if (entry.moment == 0) return false;
  const claim::TransactionSnapshot moment = claim::from_datum(entry.moment);
  return std::ranges::all_of(cursors,
                             [&moment](const LaneCursor& lane) { return lane.cursor.completed.at_or_past(moment); });
}

}  // namespace outbox::maintain
