#include "send/message/log_map.hpp"

#include <algorithm>
#include <span>

#include "base/pg/lookup.hpp"
#include "send/message/page_map.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/segment.hpp"

namespace outbox::message {

namespace {

// The maps of 64 GB of segments. Beyond it they are released, and read again when they are needed.
constexpr Size most_bytes = Size{8} * 1024 * 1024;

struct Known {
  int32 segment = 0;
  bool drained = false;
  bool read = false;
  bool final = false;  // it was drained when all of its map was read
  PageMap map;
};
std::span<Known> known;  // ascending

struct Statement {
  LocalTransactionId transaction = InvalidLocalTransactionId;
  TimestampTz began = 0;
  bool operator==(const Statement&) const = default;
};
Statement listed_in;  // when `known` was compared with outbox._segment
Statement read_in;    // when all maps were read again

enum class Reading { nothing, ends, all };

void list_segments() {
  const log::Segments all = log::read_all(GetActiveSnapshot());
  const std::span<Known> listed(static_cast<Known*>(MemoryContextAlloc(TopMemoryContext, sizeof(Known) * all.count)),
                                all.count);
  for (int i = 0; i < all.count; i++) {
    const int32 segment = all.rows[i].segment;
    const auto old = std::ranges::lower_bound(known, segment, {}, &Known::segment);
    listed[i] = Known{};
    listed[i].segment = segment;
    if (old != known.end() && old->segment == segment) {
      listed[i] = *old;
      old->map = {};
    }
    listed[i].drained = all.rows[i].state == log::State::drained;
  }
  for (Known& gone : known) gone.map.release();
  if (known.data()) pfree(known.data());
  known = listed;
}

Statement list_once_a_statement() {
  const Statement now{pg::local_transaction_id(), GetCurrentStatementStartTimestamp()};
  if (listed_in != now) list_segments();
  listed_in = now;
  return now;
}

Known* known_of(int32 segment) {
  const auto found = std::ranges::lower_bound(known, segment, {}, &Known::segment);
  return found != known.end() && found->segment == segment ? &*found : nullptr;
}

void read_whole_map(Known& mapped, Relation table) {
  Size bytes = 0;
  for (const Known& other : known) bytes += other.map.bytes();
  if (bytes - mapped.map.bytes() > most_bytes)
    for (Known& other : known) other.map.release();
  mapped.read = false;
  mapped.map.read(table);
  mapped.read = true;
  mapped.final = mapped.drained;
}

bool may_have(const Known& mapped, const Wanted& wanted) {
  const IdSpan ids = mapped.map.ids();
  return ids.min <= ids.max && wanted.first_id_from(ids.min) <= ids.max;
}

// This holds however old the map is. Rows that were written since have larger ids, but for those of writers who drew their id
// before the segment's first row was written.
bool cannot_have(const Known& mapped, Relation table, const Wanted& wanted, int64 newest_id) {
  constexpr int64 drawn_earlier = 1'000'000;
  const IdSpan ids = mapped.map.ids();
  return mapped.map.is_of(table) && ids.min <= ids.max && wanted.first_id_from(ids.min - drawn_earlier) > newest_id;
}

void update_map(Known& mapped, Relation table, const Wanted& wanted, Reading reading) {
  if (!mapped.read || !mapped.map.is_of(table)) return read_whole_map(mapped, table);
  // A restore may bring the rows of a segment after the event that calls it drained.
  const bool may_have_grown =
      reading != Reading::nothing && !(mapped.final && mapped.map.pages() == RelationGetNumberOfBlocks(table));
  if (mapped.map.is_released() && (may_have_grown || may_have(mapped, wanted))) return read_whole_map(mapped, table);
  if (!may_have_grown) return;
  if (reading == Reading::all) return read_whole_map(mapped, table);
  mapped.final = false;
  mapped.map.read_end(table);
}

Located find_by_map(Known& mapped, const Wanted& wanted, Reading reading) {
  if (reading == Reading::nothing && !may_have(mapped, wanted)) return {};
  const Oid oid = pg::leaf_oid("_message", mapped.segment);
  Relation table = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (!table) return {};  // it was dropped or detached just now
  enqueue::require_shape(table);
  update_map(mapped, table, wanted, reading);
  Located found;
  if (may_have(mapped, wanted)) {
    const IdSpan ids = mapped.map.ids();
    for (int64 id = wanted.first_id_from(ids.min); id <= ids.max && !found.topic; id = wanted.first_id_from(id + 1))
      if (HeapTuple row = mapped.map.find(table, id)) found = located_if_wanted(row, table, wanted);
  }
  table_close(table, AccessShareLock);
  return found;
}

// The newest segment first.
Located search(const Wanted& wanted, Reading reading) {
  for (std::size_t i = known.size(); i > 0; i--) {
    Known& mapped = known[i - 1];
    if (reading == Reading::nothing && !mapped.read) break;
    if (const Located found = find_by_map(mapped, wanted, reading); found.topic) return found;
  }
  return {};
}

}  // namespace

Located located_if_wanted(HeapTuple row, Relation table, const Wanted& wanted) {
  TupleDesc desc = RelationGetDescr(table);
  const pg_uuid_t* message_id = DatumGetUUIDP(pg::not_null(row, enqueue::Column::message_id, desc));
  if (memcmp(message_id, wanted.message_id, UUID_LEN) != 0) return {};
  bool is_null = false;
  return {DatumGetInt32(pg::not_null(row, enqueue::Column::segment, desc)),
          DatumGetTextPCopy(pg::not_null(row, enqueue::Column::topic, desc)),
          pg::not_null(row, enqueue::Column::enqueued_at, desc),
          heap_getattr(row, enqueue::Column::headers, desc, &is_null),
          wanted.whole_row ? toast_flatten_tuple(row, desc) : nullptr};
}

Located find_in_segments(const Wanted& wanted) {
  const Statement now = list_once_a_statement();
  Located found = search(wanted, Reading::nothing);
  if (found.topic) return found;
  if (wanted.is_older_than_statement && read_in == now && std::ranges::all_of(known, &Known::read)) return {};
  found = search(wanted, Reading::ends);
  if (found.topic) return found;
  list_segments();
  found = search(wanted, Reading::all);
  if (!found.topic) read_in = now;
  return found;
}

Located find_in_segment(int32 segment, const Wanted& wanted) {
  (void)list_once_a_statement();
  if (!known_of(segment)) list_segments();
  Known* mapped = known_of(segment);
  if (!mapped) return {};
  for (const Reading reading : {Reading::nothing, Reading::ends, Reading::all})
    if (const Located found = find_by_map(*mapped, wanted, reading); found.topic) return found;
  return {};
}

Located find_unless_locked(int32 segment, const Wanted& wanted, int64 newest_id) {
  const Oid oid = pg::leaf_oid("_message", segment);
  if (!OidIsValid(oid) || !ConditionalLockRelationOid(oid, AccessShareLock)) return {};
  Located found;
  if (Relation table = pg::try_open(oid, NoLock)) {
    const Known* mapped = known_of(segment);
    if (!mapped || !cannot_have(*mapped, table, wanted, newest_id)) found = find_in_segment(segment, wanted);
    table_close(table, NoLock);
  }
  UnlockRelationOid(oid, AccessShareLock);
  return found;
}

}  // namespace outbox::message
