#include "send/claim/claim.hpp"

#include <span>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "settings.hpp"

namespace outbox::claim {

namespace {

Oid lane_table = InvalidOid;  // as of the newest claim: a lane is given back outside a transaction

LOCKTAG tag_of(int32 lane) {
  LOCKTAG tag;
  SET_LOCKTAG_OBJECT(tag, MyDatabaseId, lane_table, static_cast<Oid>(lane), 0);
  tag.locktag_lockmethodid = USER_LOCKMETHOD;
  return tag;
}

// Server code.
void unlock(int32 lane) {
  LOCKTAG tag = tag_of(lane);
  (void)LockRelease(&tag, ExclusiveLock, true);
}

// Server code. The session lock first: whoever has a lane locks its row to append progress, and must not wait for us.
void lock_free_ones(int32* lanes, std::size_t* count, std::size_t most) {
  std::size_t locked = 0;
  for (std::size_t i = 0; i < *count && locked < most; i++) {
    LOCKTAG tag = tag_of(lanes[i]);
    if (lanes[i] >= settings::max_lanes || pg::is_locked_by_us(&tag, ExclusiveLock)) continue;
    if (LockAcquire(&tag, ExclusiveLock, true, true) != LOCKACQUIRE_NOT_AVAIL) lanes[locked++] = lanes[i];
  }
  *count = locked;
}

// Server code. `count` at first: of the wanted lanes, ascending.
void claim_into(int32* lanes, std::size_t* count, std::size_t most) {
  lane_table = pg::relation_oid("_lane");
  lock_free_ones(lanes, count, most);
  const std::size_t locked = *count;
  if (locked == 0) return;
  const pg::Result free =
      pg::sql("SELECT l.lane FROM outbox._lane l WHERE l.lane = ANY ($1) ORDER BY l.lane FOR UPDATE SKIP LOCKED",
              pg::array(std::span(lanes, locked)));
  *count = 0;
  for (std::size_t i = 0; i < locked; i++) {
    if (*count < free.count && free[*count].int4(1) == lanes[i])
      lanes[(*count)++] = lanes[i];
    else
      unlock(lanes[i]);
  }
}

}  // namespace

std::vector<int32> claim_lanes(const std::vector<int32>& wanted, std::size_t most) {
  std::vector<int32> lanes = wanted;
  std::size_t count = lanes.size();
  int32* const out = lanes.data();
  pg::call([&] { claim_into(out, &count, most); });
  lanes.resize(count);
  return lanes;
}

void release_lane(int32 lane) {
  pg::call([lane] { unlock(lane); });
}

void release_lanes() {
  // The claims are the only locks of this method that the process has.
  pg::call([] { LockReleaseAll(USER_LOCKMETHOD, true); });
}

}  // namespace outbox::claim
