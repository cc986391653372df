#include "send/deliver/log_view.hpp"

#include <optional>

#include "base/pg/lookup.hpp"
#include "base/process/transaction.hpp"
#include "write/log/log.hpp"

namespace outbox::deliver {

bool LogView::reload(Snapshot snapshot, bool holds_lanes) {
  struct Found {
    log::Segments rows;
    Oid* tables;
  };
  const Found found = pg::call([snapshot] {
    Found result{log::read_all(snapshot), nullptr};
    result.tables = static_cast<Oid*>(palloc(sizeof(Oid) * (result.rows.count + 1)));
    for (int i = 0; i < result.rows.count; i++)
      result.tables[i] = pg::leaf_oid("_message", result.rows.rows[i].segment);
    return result;
  });
  std::optional<std::int32_t> layout;
  std::vector<claim::Leaf> leaves;
  std::vector<claim::Leaf> waiting;
  for (int i = 0; i < found.rows.count; i++) {
    const log::Segment& row = found.rows.rows[i];
    if (row.generation != group_.generation || row.state == log::State::drained) continue;
    if (!layout) layout = row.layout;
    (row.layout == *layout ? leaves : waiting).push_back({row.segment, found.tables[i], 0});
  }
  if (layout && *layout != group_.layout && holds_lanes) return false;
  newest_segment_ = found.rows.count > 0 ? found.rows.rows[found.rows.count - 1].segment : 0;
  leaves_ = std::move(leaves);
  waiting_ = std::move(waiting);
  if (layout) group_.layout = *layout;
  return true;
}

bool LogView::look_if_rolled(Snapshot snapshot) {
  struct Found {
    log::Segment newest;
    bool any;
  };
  const Found found = pg::call([snapshot] {
    Found result{};
    result.any = log::read_newest(snapshot, &result.newest);
    return result;
  });
  if (found.any && found.newest.generation != group_.generation) return false;
  return !found.any || found.newest.segment == newest_segment_ || reload(snapshot, true);
}

bool open_wanted_segment(shared::Database* database) {
  if (pg_atomic_read_u32(&database->segment_wanted) == 0) return false;
  if (pg_atomic_exchange_u32(&database->segment_wanted, 0) == 0) return false;
  process::Transaction transaction(true);
  pg::call([] {
    log::Segment open;
    // Whoever has the lock opens one just now.
    if (!OidIsValid(pg::extension_oid()) || !log::lock_log()) return;
    if (!log::read_open(&open)) log::open_next();
  });
  transaction.commit();
  ConditionVariableBroadcast(&database->moved);
  return true;
}

}  // namespace outbox::deliver
