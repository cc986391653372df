#include "write/log/identity.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/shared/shared.hpp"
#include "write/log/segment.hpp"

extern "C" {
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>
}

namespace outbox::identity {

namespace {

enum Column : int {
  generation_column = 1,
  system_column,
  database_column,
  extension_column,
  timeline_column,
  place_column
};

// In the stored identity of a copy that was not adopted. The second one says that Kafka has shown it to be one.
constexpr int32 no_timeline = -1;
constexpr int32 timeline_of_other_server = -2;

void read_place(char* place, size_t size) {
  static char known[64] = "";  // does not change while a server runs
  if (known[0] == '\0') {
    struct statx file {};
    if (statx(AT_FDCWD, "global/pg_control", 0, STATX_INO | STATX_BTIME, &file) != 0)
      ereport(ERROR, (errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", "global/pg_control")));
    const bool birth = (file.stx_mask & STATX_BTIME) != 0;
    pg_snprintf(known, sizeof known, "%llu/%lld.%09u", (unsigned long long)file.stx_ino,
                birth ? (long long)file.stx_btime.tv_sec : 0LL, birth ? file.stx_btime.tv_nsec : 0U);
  }
  strlcpy(place, known, size);
}

enum class Which : bool { oldest, newest };

bool read_stored(Which which, Identity* stored, int32* generation) {
  Oid oid = pg::relation_oid("_identity");
  Relation relation = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (!relation) return false;
  pg::require_columns(relation, {INT4OID, INT8OID, OIDOID, OIDOID, INT4OID, TEXTOID}, 0);
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  TupleDesc desc = RelationGetDescr(relation);
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  bool found = false;
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    const int32 number = DatumGetInt32(pg::not_null(tuple, generation_column, desc));
    if (found && (which == Which::newest ? number < *generation : number > *generation)) continue;
    found = true;
    *generation = number;
    stored->system_identifier = DatumGetInt64(pg::not_null(tuple, system_column, desc));
    stored->database = DatumGetObjectId(pg::not_null(tuple, database_column, desc));
    stored->extension = DatumGetObjectId(pg::not_null(tuple, extension_column, desc));
    stored->timeline = DatumGetInt32(pg::not_null(tuple, timeline_column, desc));
    text_to_cstring_buffer(DatumGetTextPP(pg::not_null(tuple, place_column, desc)), stored->place,
                           sizeof stored->place);
  }
  systable_endscan(scan);
  UnregisterSnapshot(snapshot);
  table_close(relation, AccessShareLock);
  return found;
}

bool is_of_this_database(const Identity& stored, const Identity& now) {
  return stored.system_identifier == now.system_identifier && stored.database == now.database &&
         stored.extension == now.extension;
}

const char* difference(const Identity& stored, const Identity& now) {
  if (stored.system_identifier != now.system_identifier)
    return "the messages come from another cluster (a restored dump)";
  if (stored.database != now.database) return "the messages come from another database (a restored dump or a template)";
  if (stored.extension != now.extension) return "the extension was created anew (a restored dump or pg_upgrade)";
  if (stored.timeline == timeline_of_other_server)
    return "another server has gone on publishing for this database (a disk snapshot, or a standby that was promoted "
           "beside its primary). After a failover, stop the old primary first";
  if (strcmp(stored.place, now.place) != 0) return "the data directory is a copy";
  if (stored.timeline != now.timeline) return "the server was recovered to a point in time";
  return nullptr;
}

bool segments_exist() {
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  log::Segments rows = log::read_all(snapshot);
  UnregisterSnapshot(snapshot);
  return rows.count > 0;
}

}  // namespace

Identity current() {
  Identity now{};
  now.system_identifier = static_cast<int64>(GetSystemIdentifier());
  now.database = MyDatabaseId;
  now.extension = pg::extension_oid();
  now.timeline = RecoveryInProgress() ? 0 : static_cast<int32>(pg::insertion_timeline());
  read_place(now.place, sizeof now.place);
  return now;
}

Identity first() {
  Identity stored{};
  int32 generation = 0;
  return read_stored(Which::oldest, &stored, &generation) ? stored : current();
}

Verdict check(int32* generation, char* why, size_t why_size) {
  Identity stored{};
  *generation = 0;
  bool is_stored = read_stored(Which::newest, &stored, generation);
  if (!is_stored) {
    if (!segments_exist()) return Verdict::none_yet;
    // The first segment is committed together with the identity, and that may have been between the two snapshots.
    is_stored = read_stored(Which::newest, &stored, generation);
  }
  if (!is_stored) {
    strlcpy(why, "a restore is under way or was not complete", why_size);
    return Verdict::foreign;
  }
  const Identity now = current();
  const char* found = difference(stored, now);
  if (!found) return Verdict::ours;
  if (is_of_this_database(stored, now) && stored.timeline > no_timeline && shared::started_as_standby())
    return Verdict::promoted;
  strlcpy(why, found, why_size);
  return Verdict::foreign;
}

bool is_adopted() {
  int32 generation;
  char why[256];
  return check(&generation, why, sizeof why) != Verdict::foreign;
}

void store_promoted(int32 generation) {
  const Identity now = current();
  pg::sql(
      "UPDATE outbox._identity SET timeline = $2, place = $3, since = pg_catalog.clock_timestamp() "
      "WHERE generation = $1",
      generation, now.timeline, now.place);
}

void store_copied() {
  Identity stored{};
  int32 generation = 0;
  if (!read_stored(Which::newest, &stored, &generation) || stored.timeline <= no_timeline) return;
  // The row may be newer than the caller's verdict, as after adopt().
  const Identity now = current();
  if (!is_of_this_database(stored, now) || !difference(stored, now)) return;
  pg::sql("UPDATE outbox._identity SET timeline = $2 WHERE generation = $1", generation, no_timeline);
}

void store_other_server() {
  pg::sql("UPDATE outbox._identity SET timeline = $1 WHERE generation = (SELECT max(generation) FROM outbox._identity)",
          timeline_of_other_server);
}

namespace {

// In the data directory. It names the place that it was written for, as it may be copied with the rest.
constexpr char standby_file[] = "outbox.standby";

bool is_noted(const char* place) {
  char noted[sizeof(Identity::place)] = "";
  FILE* file = AllocateFile(standby_file, "r");
  if (!file) return false;
  const bool same = fgets(noted, sizeof noted, file) && strcmp(noted, place) == 0;
  FreeFile(file);
  return same;
}

void note(const char* place) {
  FILE* file = AllocateFile(standby_file, "w");
  if (!file || fputs(place, file) < 0 || FreeFile(file) != 0) {
    ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", standby_file)));
    return;
  }
  fsync_fname(standby_file, false);
  fsync_fname(".", true);
}

}  // namespace

bool note_standby() {
  // PostgreSQL removes the file at the promotion, and remembers until it is stopped.
  const bool standby = access("standby.signal", F_OK) == 0 || (IsUnderPostmaster && PromoteIsTriggered());
  char place[sizeof(Identity::place)];
  read_place(place, sizeof place);
  if (!standby && access("recovery.signal", F_OK) != 0) return is_noted(place);
  const bool follows = standby && recoveryTarget == RECOVERY_TARGET_UNSET;
  if (!follows)
    (void)unlink(standby_file);
  else if (!is_noted(place))
    note(place);
  return follows;
}

namespace {

Datum this_identity(PG_FUNCTION_ARGS) {
  TupleDesc desc;
  if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE) elog(ERROR, "return type must be a row type");
  const Identity now = current();
  Datum values[] = {Int64GetDatum(now.system_identifier), ObjectIdGetDatum(now.database),
                    ObjectIdGetDatum(now.extension), Int32GetDatum(now.timeline), CStringGetTextDatum(now.place)};
  bool nulls[] = {false, false, false, false, false};
  PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls)));
}

Datum is_adopted_sql(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  PG_RETURN_BOOL(is_adopted());
}

}  // namespace
}  // namespace outbox::identity

OUTBOX_SERVER_FUNCTION(outbox_this_identity, outbox::identity::this_identity);
OUTBOX_SERVER_FUNCTION(outbox_is_adopted, outbox::identity::is_adopted_sql);
