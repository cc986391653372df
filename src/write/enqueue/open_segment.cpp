// Which segment new messages go to. Server code.
//
// The choice is read with the latest snapshot, also in a REPEATABLE READ transaction: an old snapshot would choose a
// segment that was rolled long ago. It is cached, and a roll makes every session forget it (relcache invalidation of
// outbox._segment). A lock on the leaf lasts to the end of the (sub)transaction and taking it reads invalidations, so a
// choice that still stands under the lock cannot be a segment that was already judged drained.
//
// A commit can be seen before its invalidations are sent and its locks released. Until then a new segment's table is locked, so the
// one before it serves: the roll is asked for with the old leaf locked, and maintenance looks for writers of a closed segment
// only after the roll has ended (operate/maintain/draining.cpp).
//
// Order per key, when the number of lanes changes: whoever enqueues after somebody else has committed into the new segment
// must not write to the old one, which is published first. So such a roll is waited for (what is left of its commit, not the
// transaction), and each enqueue hears what was told, also in a transaction that holds its lock on the old leaf already.
#include "base/pg/error.hpp"
#include "base/pg/invalidation.hpp"
#include "base/pg/lookup.hpp"
#include "base/shared/shared.hpp"
#include "settings.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/identity.hpp"
#include "write/log/segment.hpp"

namespace outbox::enqueue {

namespace {

OpenSegment cached;
MemoryContext cached_lanes = nullptr;  // has those of `cached`
bool cache_valid = false;
uint64 changes = 0;               // heard of
Oid watched = InvalidOid;         // outbox._segment
Oid watched_parent = InvalidOid;  // outbox._message: attaching a segment invalidates it, whatever becomes of triggers

Oid fitting_leaf = InvalidOid;  // looked at since it was last changed: it has the shape that we write

void invalidate(Oid relation) {
  if (relation == InvalidOid || relation == fitting_leaf) fitting_leaf = InvalidOid;
  if (relation != InvalidOid && relation != watched && relation != watched_parent) return;
  cache_valid = false;
  changes++;
}

void load_lanes(int32 layout, OpenSegment* into) {
  MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "outbox lanes", ALLOCSET_SMALL_SIZES);
  MemoryContext before = MemoryContextSwitchTo(context);
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  into->servers = log::read_servers(layout, snapshot);
  UnregisterSnapshot(snapshot);
  MemoryContextSwitchTo(before);
  if (into->servers.count == 0)
    ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("layout %d of the message log has no lanes", layout),
                    errdetail("outbox._layout has no row for it."), errhint("Was a restore complete?")));
  MemoryContextSetParent(context, TopMemoryContext);
  if (cached_lanes) MemoryContextDelete(cached_lanes);
  cached_lanes = context;
}

bool has_ended(TransactionId roll) { return TransactionIdIsCurrentTransactionId(roll) || pg::has_ended(roll); }

// False: no segment is open.
bool choose(log::Segment* chosen) {
  log::Segment before;
  if (!log::read_open(chosen, &before)) return false;
  const TransactionId roll = chosen->made_by;
  if (has_ended(roll)) return true;
  if (before.closed_by == roll && OidIsValid(pg::leaf_oid("_message", before.segment)))
    *chosen = before;
  else
    XactLockTableWait(roll, nullptr, nullptr, XLTW_None);
  return true;
}

OpenSegment describe(const log::Segment& chosen) {
  OpenSegment found;
  found.segment = chosen.segment;
  found.closed_by = chosen.closed_by;
  load_lanes(chosen.layout, &found);
  found.leaf = pg::leaf_oid("_message", chosen.segment);
  found.sequence = pg::relation_oid("_message_id");
  if (!OidIsValid(found.sequence))
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("sequence \"outbox._message_id\" does not exist"),
                    errdetail("The extension \"outbox\" is not complete."), errhint("See outbox.workers.")));
  found.adopted = identity::is_adopted();
  return found;
}

// Most of what makes us forget leaves the open segment as it was: a segment was dropped, rows of those that are gone were
// deleted. Its number is never used again, and whatever closes it opens another one.
bool is_still_open(const OpenSegment& before) {
  if (before.segment == 0 || watched != pg::relation_oid("_segment") || !OidIsValid(pg::extension_oid())) return false;
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  log::Segment newest;
  const bool still = log::read_newest(snapshot, &newest) && newest.segment == before.segment;
  UnregisterSnapshot(snapshot);
  return still && before.leaf == pg::leaf_oid("_message", before.segment) &&
         before.sequence == pg::relation_oid("_message_id");
}

// False: there is none. After an error, or when something was heard of meanwhile, nothing old counts as known.
bool load() {
  const uint64 heard = changes;
  cache_valid = false;
  bool found = is_still_open(cached);
  if (found) {
    cached.adopted = identity::is_adopted();
  } else {
    cached = OpenSegment{};
    watched = pg::relation_oid("_segment");
    watched_parent = pg::relation_oid("_message");
    if (!OidIsValid(watched) || !OidIsValid(pg::extension_oid()))
      ereport(ERROR,
              (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("extension \"outbox\" is not installed in this database"),
               errhint("Run CREATE EXTENSION outbox.")));
    log::Segment chosen;
    found = choose(&chosen);
    if (found) cached = describe(chosen);
  }
  cache_valid = found && changes == heard;
  return found;
}

// Between the end of a worker and its next start there is none for some milliseconds; nor is there just after CREATE
// EXTENSION or the start of the server.
bool worker_may_come(shared::Database* database, TimestampTz asked_at) {
  constexpr int grace_ms = 1000;
  if (pg_atomic_read_u32(&shared::worker_at(database, 0)->pid) != 0) return true;
  return pg_atomic_read_u32(&shared::get()->launcher_pid) != 0 && pg_atomic_read_u32(&database->evictions) == 0 &&
         !TimestampDifferenceExceeds(asked_at, GetCurrentTimestamp(), grace_ms);
}

// The worker opens the first segment, so that no enqueuer waits for another one's commit.
bool ask_worker() {
  shared::Database* database = shared::find(MyDatabaseId);
  if (!database || !pg::extension_is_committed()) return false;
  constexpr long timeout_ms = 3000;
  const TimestampTz asked_at = GetCurrentTimestamp();
  bool opened = false;
  ConditionVariablePrepareToSleep(&database->moved);
  while (worker_may_come(database, asked_at) &&
         !TimestampDifferenceExceeds(asked_at, GetCurrentTimestamp(), timeout_ms)) {
    pg_atomic_write_u32(&database->segment_wanted, 1);
    shared::wake_worker(database);
    if ((opened = load())) break;
    (void)ConditionVariableTimedSleep(&database->moved, 100, PG_WAIT_EXTENSION);
    AcceptInvalidationMessages();
  }
  ConditionVariableCancelSleep();
  return opened;
}

void open_first() {
  if (ask_worker()) return;
  // Without a worker whoever comes first makes it, and the others wait for that transaction's end.
  LockRelationOid(watched, ShareRowExclusiveLock);
  if (!load()) log::open_next();
}

// The open segment's table is gone (a half restored dump, a DROP TABLE): rolls on, so that new messages have a place. The
// worker says what is lost with the table.
void replace_lost(const OpenSegment& lost) {
  LockRelationOid(watched, ShareRowExclusiveLock);
  if (load() && cached.segment == lost.segment) log::open_next();
}

void require_fitting(Relation leaf) {
  if (fitting_leaf == RelationGetRelid(leaf)) return;
  require_shape(leaf);
  require_room_for_nulls(leaf);
  fitting_leaf = RelationGetRelid(leaf);
}

// With its leaf locked. What was heard of meanwhile need not concern it: with debug_discard_caches something is heard of all the time.
bool still_serves(OpenSegment* chosen) {
  if (!cache_valid) {
    if (!load() || cached.segment != chosen->segment || cached.leaf != chosen->leaf) return false;
    *chosen = cached;
  }
  return chosen->closed_by == InvalidTransactionId || !pg::has_ended(chosen->closed_by);
}

bool choose_lanes(const Message& message, const char* server, OpenSegment* chosen) {
  if (!chosen->adopted) return true;
  chosen->lanes = log::lanes_of(chosen->servers, server, topic_of(message));
  return chosen->lanes.count > 0;
}

// outbox.set_topic() gives a server its first lane, so its row was lost.
[[noreturn]] void refuse_without_lanes(const Message& message, const char* server) {
  ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
                  errmsg("Kafka server \"%s\" of topic \"%s\" has no lanes", server[0] ? server : settings::server,
                         TextDatumGetCString(message.topic)),
                  errdetail("outbox._layout has no row for it, and %s names it.",
                            server[0] ? "the rule of the topic (outbox.set_topic)" : "outbox.server"),
                  errhint("SELECT outbox.set_lanes(1, '%s'). Was a restore complete?",
                          server[0] ? server : settings::server)));
  pg_unreachable();
}

}  // namespace

Relation open_leaf(const Message& message, const char* server, OpenSegment* chosen) {
  int32 missing = 0;   // segment whose table could not be opened
  int32 laneless = 0;  // segment in which the server has no lanes
  AcceptInvalidationMessages();
  for (;;) {
    CHECK_FOR_INTERRUPTS();
    if (!cache_valid && !load()) {
      open_first();
      continue;
    }
    OpenSegment tried = cached;
    Relation leaf = OidIsValid(tried.leaf) ? pg::try_open(tried.leaf, RowExclusiveLock) : nullptr;
    if (leaf && still_serves(&tried)) {
      require_fitting(leaf);
      if (choose_lanes(message, server, &tried)) {
        *chosen = tried;
        return leaf;
      }
      // The rule may have been heard of before the roll that came with it.
      if (laneless == tried.segment) refuse_without_lanes(message, server);
      laneless = tried.segment;
    }
    if (leaf) {
      relation_close(leaf, RowExclusiveLock);
    } else if (missing == tried.segment) {
      replace_lost(tried);
    } else {
      missing = tried.segment;
    }
    cache_valid = false;
  }
}

void forget_open_segment() {
  Oid relation = pg::relation_oid("_segment");
  if (OidIsValid(relation)) CacheInvalidateRelcacheByRelid(relation);
}

void define_open_segment_callback() { pg::on_relation_change(invalidate); }

}  // namespace outbox::enqueue
