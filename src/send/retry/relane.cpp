#include "send/retry/relane.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"

namespace outbox::retry {

namespace {

// Server code. $1 old lane, $2 old layout, $3 layout: the lanes of the same Kafka server are taken, or the default one's if that
// is gone.
const char* with_new_lanes(const char* statement) {
  return psprintf(
      "WITH target AS MATERIALIZED (SELECT n.server, n.lanes FROM outbox._shared_lanes n "
      "WHERE n.layout = $3 AND n.server IN ('', "
      "(SELECT o.server FROM outbox._layout o WHERE o.layout = $2 AND $1 = ANY (o.lanes))) "
      "ORDER BY n.server DESC LIMIT 1), "
      "moved AS (SELECT p.id, p.topic, "
      "coalesce((SELECT own.lane FROM outbox._own_lanes own WHERE own.layout = $3 AND own.server = t.server "
      "AND p.topic LIKE own.topics ORDER BY own.rank DESC LIMIT 1), "
      "t.lanes[outbox._lane_of(p.topic, p.key, p.id, cardinality(t.lanes)) + 1]) AS lane "
      "FROM outbox._parked p, target t WHERE p.lane = $1 AND p.layout = $2) %s",
      statement);
}

// Server code. Attempts are counted from the lane's own, so those of messages that come to another one are moved along.
void move(int32 old_lane, int32 old_layout, int32 layout) {
  pg::sql(with_new_lanes(
              "INSERT INTO outbox._held_topic (lane, topic, attempts, next_attempt_at, error_code, reason, "
              "first_failed_at, "
              "last_failed_at) SELECT DISTINCT m.lane, h.topic, h.attempts, h.next_attempt_at, h.error_code, h.reason, "
              "h.first_failed_at, h.last_failed_at FROM moved m JOIN outbox._held_topic h ON h.lane = $1 AND h.topic = "
              "m.topic "
              // ON CONFLICT would wait for an operator who has just changed such a row
              "WHERE NOT EXISTS (SELECT FROM outbox._held_topic n WHERE n.lane = m.lane AND n.topic = m.topic) "
              "ON CONFLICT (lane, topic) DO NOTHING"),
          old_lane, old_layout, layout);
  pg::sql(with_new_lanes(
              "UPDATE outbox._parked p SET lane = m.lane, layout = $3, since_attempt = p.since_attempt + "
              "COALESCE((SELECT n.attempts FROM outbox._held_topic n WHERE n.lane = m.lane AND n.topic = m.topic) - "
              "(SELECT h.attempts FROM outbox._held_topic h WHERE h.lane = $1 AND h.topic = m.topic), 0) "
              "FROM moved m WHERE p.id = m.id"),
          old_lane, old_layout, layout);
  pg::sql(
      // One that an operator has locked goes when it is tried and nothing is there.
      "DELETE FROM outbox._held_topic d USING (SELECT h.topic FROM outbox._held_topic h WHERE h.lane = $1 AND NOT "
      "EXISTS ("
      "SELECT FROM outbox._parked p WHERE p.lane = h.lane AND p.topic = h.topic) FOR UPDATE SKIP LOCKED) f "
      "WHERE d.lane = $1 AND d.topic = f.topic",
      old_lane);
}

}  // namespace

namespace {

// Server code. Workers that do this at once would wait for each other's rows, in any order. False: another one does it now.
bool take_turn() {
  LOCKTAG tag;
  SET_LOCKTAG_OBJECT(tag, MyDatabaseId, RelationRelationId, pg::relation_oid("_parked"), 1);
  return LockAcquire(&tag, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

}  // namespace

bool relane(int32 layout, const std::function<bool(int32 lane)>& hold) {
  const pg::Result old = pg::call([layout] {
    return pg::sql("SELECT DISTINCT p.lane, p.layout FROM outbox._parked p WHERE p.layout <> $1", layout);
  });
  if (old.count > 0 && !pg::call([] { return take_turn(); })) return false;
  bool all = true;
  for (const pg::Row& row : old) {
    if (hold(row.int4(1)))
      pg::call([&] { move(row.int4(1), row.int4(2), layout); });
    else
      all = false;
  }
  return all;
}

}  // namespace outbox::retry
