#include "send/retry/stored_in.hpp"

#include "base/pg/lookup.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::retry {

namespace {

// Server code. An archived segment has only the summary of blocks (BRIN).
bool has_index_of_window(Oid table) {
  Relation relation = table_open(table, NoLock);
  const Oid index =
      pg::index_on(relation, BTREE_AM_OID, {enqueue::Column::lane, enqueue::Column::xid, enqueue::Column::id});
  table_close(relation, NoLock);
  return OidIsValid(index);
}

// Server code. Then the segment may have lost their payloads (operate/maintain/payload_removal.hpp).
bool are_saved(int32 segment) {
  static pg::Statement saved{"SELECT FROM outbox._segment_event e WHERE e.segment = $1 AND e.note = 'parked saved'"};
  return saved(segment).count > 0;
}

}  // namespace

const char* join_with_messages(int32 segment, const Ids& ids) {
  const Oid table = pg::leaf_oid("_message", segment);
  constexpr const char* copies = "outbox._parked_message m ON m.id = p.id";
  if (!OidIsValid(table) || are_saved(segment)) return copies;
  LockRelationOid(table, AccessShareLock);  // a drop that has it is short
  if (table != pg::leaf_oid("_message", segment) || are_saved(segment)) return join_with_messages(segment, ids);
  // Each message alone would read a range of blocks. Read once, unless they are few and far between.
  constexpr int64 far_between = 4096;
  if (ids.count > 1 && (ids.last - ids.first) / static_cast<int64>(ids.count) < far_between &&
      !has_index_of_window(table))
    return psprintf("(SELECT * FROM outbox._message_%d w WHERE w.id BETWEEN " INT64_FORMAT " AND " INT64_FORMAT
                    " OFFSET 0) m ON m.lane = p.row_lane AND m.xid = p.row_xid AND m.id = p.id",
                    segment, ids.first, ids.last);
  return psprintf(
      "LATERAL (SELECT * FROM outbox._message_%d w WHERE w.lane = p.row_lane AND w.xid = p.row_xid AND w.id = p.id "
      "OFFSET 0) m ON true",
      segment);
}

void delete_parked(const pg::Value& ids) {
  static pg::Statement rows{"DELETE FROM outbox._parked p WHERE p.id = ANY ($1)"};
  static pg::Statement copies{"DELETE FROM outbox._parked_message m WHERE m.id = ANY ($1)"};
  rows(ids);
  copies(ids);
}

}  // namespace outbox::retry
