#include "operate/maintain/drop.hpp"

#include <algorithm>
#include <optional>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "operate/maintain/drained.hpp"
#include "send/claim/server_snapshot.hpp"

namespace outbox::maintain {

namespace {

// Server code.
bool try_lock(Oid relation) {
  return !OidIsValid(relation) || ConditionalLockRelationOid(relation, AccessExclusiveLock);
}

// Server code. A DROP TABLE would wait for whoever has locked no more than an index.
bool try_lock_with_indexes(Oid table) {
  if (!try_lock(table)) return false;
  Relation relation = OidIsValid(table) ? pg::try_open(table, NoLock) : nullptr;
  if (!relation) return true;
  bool locked = true;
  List* indexes = RelationGetIndexList(relation);
  ListCell* cell;
  foreach (cell, indexes) locked = locked && try_lock(lfirst_oid(cell));
  const Oid toast = relation->rd_rel->reltoastrelid;
  relation_close(relation, NoLock);
  return locked && (!OidIsValid(toast) || try_lock_with_indexes(toast));
}

// Server code. Whoever appends progress holds the lane's row. False: somebody does just now.
bool lock_lane(std::int32_t lane) {
  return pg::sql("SELECT FROM outbox._lane WHERE lane = $1 FOR UPDATE SKIP LOCKED", lane).count == 1;
}

// Server code. Without the receipts: those are of messages that go with the segment.
void carry(std::int32_t lane, std::int64_t seq, std::int32_t from, std::int32_t to) {
  const char* sql = psprintf(
      "INSERT INTO outbox._progress_%d (segment, lane, seq, messages, sent_id, appended_at, completed, "
      "window_end) SELECT %d, p.lane, p.seq, 0, p.sent_id, p.appended_at, p.completed, p.window_end "
      "FROM outbox._progress_%d p WHERE p.lane = $1 AND p.seq = $2",
      to, to, from);
  if (pg::sql(sql, lane, seq).count != 1) elog(ERROR, "could not carry the progress of lane %d forward", lane);
}

// The log as if the segment were gone.
log::Log without(const log::Log& log, std::int32_t segment) {
  log::Log rest = log;
  rest.entries = pg::call([&log] { return static_cast<log::Entry*>(palloc(sizeof(log::Entry) * (log.count + 1))); });
  rest.count = 0;
  for (int i = 0; i < log.count; i++)
    if (log.entries[i].row.segment != segment) rest.entries[rest.count++] = log.entries[i];
  return rest;
}

const log::Entry* newest_of_group(const log::Log& log, log::Group group) {
  for (int i = log.count - 1; i >= 0; i--)
    if (log.entries[i].row.group() == group && OidIsValid(log.entries[i].progress)) return &log.entries[i];
  return nullptr;
}

log::Log read_again(Snapshot* snapshot) {
  return pg::call([snapshot] {
    *snapshot = RegisterSnapshot(GetLatestSnapshot());
    return log::read_log(*snapshot);
  });
}

// With the segment's tables locked, its progress cannot change any more but by a lane whose row is not ours yet.
bool carry_cursors(const log::Entry& entry, const log::Log& log, Snapshot snapshot) {
  const log::Log rest = without(log, entry.row.segment);
  const log::Entry* target = newest_of_group(rest, entry.row.group());
  if (!target) return true;  // the group ends with it: nobody asks for its cursors any more
  const std::vector<LaneCursor> present = cursors_of(entry, log, snapshot);
  const std::vector<LaneCursor> elsewhere = cursors_of(entry, rest, snapshot);
  for (std::size_t i = 0; i < present.size(); i++) {
    const std::int64_t seq = present[i].cursor.seq;
    const std::int32_t lane = present[i].lane;
    if (seq == 0 || elsewhere[i].cursor.seq == seq) continue;
    if (!pg::call([lane] { return lock_lane(lane); })) return false;
    pg::call([&] { carry(lane, seq, entry.row.segment, target->row.segment); });
  }
  return true;
}

#define OUTBOX_COPY                                                                                           \
  "SELECT m.id, m.xid, m.enqueued_at, m.message_id, m.segment, m.lane, m.topic, m.key, m.payload, m.headers " \
  "FROM outbox._parked p JOIN outbox._message_%d m ON m.lane = p.row_lane AND m.xid = p.row_xid AND m.id = p.id"

// Server code.
int64 count_for(const char* sql, std::int32_t segment) { return pg::sql(sql, segment)[0].int8(1); }

// Server code. It is no member of the extension: what is in it outlives a DROP EXTENSION … CASCADE. Whoever owns the schema
// can drop what is in it.
void make_archive_schema() {
  const Oid schema = get_namespace_oid(archive_schema, true);
  if (!OidIsValid(schema)) {
    pg::sql("CREATE SCHEMA outbox_archive");
    pg::sql("COMMENT ON SCHEMA outbox_archive IS 'segments that outbox.archive_mode = detach has moved here'");
    return;
  }
  const Oid owner = pg::schema_owner(schema);
  if (owner == pg::extension_owner() || superuser_arg(owner)) return;
  ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                  errmsg("schema \"%s\" belongs to \"%s\", which is neither the extension's owner nor a superuser",
                         archive_schema, GetUserNameFromId(owner, false)),
                  errhint("ALTER SCHEMA %s OWNER TO %s", archive_schema,
                          quote_identifier(GetUserNameFromId(pg::extension_owner(), false)))));
}

// Server code. From before the extension was dropped and created again there may be a table of that name, with its indexes.
void make_names_free(Oid table, TimestampTz opened_at) {
  if (!OidIsValid(get_relname_relid(get_rel_name(table), get_namespace_oid(archive_schema, false)))) return;
  Relation relation = relation_open(table, NoLock);
  List* all = lappend_oid(RelationGetIndexList(relation), table);
  relation_close(relation, NoLock);
  ListCell* cell;
  foreach (cell, all) {
    const char* name = get_rel_name(lfirst_oid(cell));
    pg::sql(psprintf("ALTER %s outbox.%s RENAME TO %s", lfirst_oid(cell) == table ? "TABLE" : "INDEX",
                     quote_identifier(name),
                     quote_identifier(psprintf("%s_%lld", name, (long long)(opened_at / USECS_PER_SEC)))));
  }
}

// Server code.
void detach_table(const char* parent, Oid table, TimestampTz opened_at) {
  if (!OidIsValid(table)) return;
  pg::sql(psprintf("ALTER TABLE outbox.%s DETACH PARTITION outbox.%s", parent, get_rel_name(table)));
  // Else the table would depend on the extension. What it got with the parent's triggers is gone.
  pg::sql(psprintf("DROP TRIGGER IF EXISTS guard_truncate ON outbox.%s", get_rel_name(table)));
  make_names_free(table, opened_at);
  pg::sql(psprintf("ALTER TABLE outbox.%s SET SCHEMA %s", get_rel_name(table), archive_schema));
}

// Server code.
void drop_table(Oid table) {
  if (OidIsValid(table)) pg::sql(psprintf("DROP TABLE outbox.%s", quote_identifier(get_rel_name(table))));
}

// Server code.
void end_tables(const log::Entry& entry, bool detach) {
  if (detach) {
    make_archive_schema();
    detach_table("_message", entry.messages, entry.opened_at);
    detach_table("_progress", entry.progress, entry.opened_at);
  } else {
    drop_table(entry.messages);
    drop_table(entry.progress);
  }
  log::add_event(entry.row.segment, detach ? "detached" : "dropped", 0, nullptr);
}

// Server code.
Dropped lock_tables(std::int32_t segment) {
  for (const char* parent : {"_message", "_progress"})
    if (!try_lock(pg::relation_oid(parent))) return Dropped::parents_locked;
  for (const char* parent : {"_message", "_progress"})
    if (!try_lock_with_indexes(pg::leaf_oid(parent, segment))) return Dropped::locked;
  return Dropped::yes;
}

// Server code.
bool save_some(std::int32_t segment, std::int64_t* after) {
  constexpr int some = 32;  // of any size: the worker waits for rows that are locked here
  if (!OidIsValid(pg::leaf_oid("_message", segment))) return false;
  // Mostly nothing is parked, and then nobody who has locked the segment is waited for.
  if (pg::sql("SELECT FROM outbox._parked p WHERE p.segment = $1 AND p.id > $2 ORDER BY p.id LIMIT 1", segment, *after)
          .count == 0)
    return false;
  const char* sql = psprintf(
      "WITH batch AS (SELECT p.id FROM outbox._parked p WHERE p.segment = $1 AND p.id > $2 "
      "AND NOT EXISTS (SELECT FROM outbox._parked_message s WHERE s.id = p.id) ORDER BY p.id LIMIT %d "
      "FOR UPDATE SKIP LOCKED), saved AS (INSERT INTO outbox._parked_message " OUTBOX_COPY
      " JOIN batch ON batch.id = p.id RETURNING 1) SELECT max(batch.id) FROM batch",
      some, segment);
  const pg::Row last = pg::sql(sql, segment, *after)[0];
  if (last.is_null(1)) return false;
  *after = last.int8(1);
  return true;
}

}  // namespace

// The worker deletes rows of outbox._parked as it publishes:
// what it has in hand just now is not waited for (false). It deletes them first, and then, in another statement, those here.
// Most are copied already.
bool save_parked(std::int32_t segment) {
  const int64 locked = count_for(
      "SELECT count(*) FROM (SELECT FROM outbox._parked p WHERE p.segment = $1 FOR UPDATE SKIP LOCKED) l", segment);
  const bool all = locked == count_for("SELECT count(*) FROM outbox._parked p WHERE p.segment = $1", segment);
  if (all && locked > 0) {
    const char* sql = psprintf(
        "WITH saved AS (INSERT INTO outbox._parked_message " OUTBOX_COPY
        " WHERE p.segment = $1 AND NOT EXISTS (SELECT FROM outbox._parked_message s WHERE s.id = p.id) RETURNING 1) "
        "SELECT count(*) FROM saved",
        segment);
    (void)count_for(sql, segment);
    if (count_for(
            "SELECT count(*) FROM outbox._parked p JOIN outbox._parked_message s ON s.id = p.id WHERE p.segment = $1",
            segment) != locked)
      elog(ERROR, "could not save the parked messages of segment %d", segment);
  }
  return all;
}

bool save_some_parked(std::int32_t segment, std::int64_t* after) {
  return pg::call([segment, after] { return save_some(segment, after); });
}

Dropped drop(std::int32_t segment, bool detach) {
  Dropped result = pg::call([segment] { return lock_tables(segment); });
  if (result != Dropped::yes) return result;
  Snapshot snapshot = nullptr;
  const log::Log log = read_again(&snapshot);
  const log::Entry* entry = log::find(log, segment);
  const bool there = entry && entry->row.state == log::State::drained;  // as it was a moment ago
  const bool ours = there && entry->row.generation == log.entries[log.count - 1].row.generation;
  if (ours && !is_published(*entry, cursors_of(*entry, log, snapshot)))
    result = Dropped::behind;
  else if (!there || !carry_cursors(*entry, log, snapshot) || !pg::call([segment] { return save_parked(segment); }))
    result = Dropped::busy;
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  if (result == Dropped::yes) pg::call([entry, detach] { end_tables(*entry, detach); });
  return result;
}

}  // namespace outbox::maintain
