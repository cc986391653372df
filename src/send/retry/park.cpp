// A burst for a topic that is not there goes through here, in the lane that others share: 3 µs a message against the 7 of an
// INSERT that joins the log.
#include "send/retry/park.hpp"

#include <unordered_map>
#include <vector>

#include "base/pg/error.hpp"
#include "base/pg/insert.hpp"
#include "base/pg/lookup.hpp"
#include "send/retry/refusing.hpp"

namespace outbox::retry {

namespace {

// Of outbox._parked; attribute numbers less one.
enum Column : int {
  id,
  place,
  lane,
  layout,
  topic,
  key,
  since_attempt,
  segment,
  row_lane,
  row_xid,
  message_id,
  enqueued_at,
  parked_at
};

// Server code. The sequence is asked once for so many, as that costs as much as an entry in an index.
int64 place_of(std::size_t index) {
  constexpr int bits = 20;
  static int64 block;  // of this statement
  const std::size_t within = index & ((1U << bits) - 1);
  if (within == 0) block = nextval_internal(pg::relation_oid("_parked_place"), false);
  return (block << bits) + static_cast<int64>(within);
}

// Server code.
Datum varlena(std::string_view bytes) {
  return PointerGetDatum(cstring_to_text_with_len(bytes.data(), static_cast<int>(bytes.size())));
}

// Server code. `since`: of each, see attempts_before().
void insert_parked(int32 of_lane, int32 of_layout, std::span<const Parked> parked, const int32* since) {
  const Oid oid = pg::relation_oid("_parked");
  Relation table = OidIsValid(oid) ? pg::try_open(oid, RowExclusiveLock) : nullptr;
  if (!table) ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("table \"outbox._parked\" does not exist")));
  pg::require_columns(table,
                      {INT8OID, INT8OID, INT4OID, INT4OID, TEXTOID, BYTEAOID, INT4OID, INT4OID, INT4OID, XID8OID,
                       UUIDOID, TIMESTAMPTZOID, TIMESTAMPTZOID},
                      Column::key);
  const TimestampTz now = GetCurrentTransactionStartTimestamp();
  pg::Rows rows(table);
  for (std::size_t i = 0; i < parked.size(); i++) {
    const Parked& one = parked[i];
    const pg::Rows::Row row = rows.next();
    const auto set = [&row](Column column, Datum value) {
      row.values[column] = value;
      row.nulls[column] = false;
    };
    set(Column::id, Int64GetDatum(one.id));
    set(Column::place, Int64GetDatum(place_of(i)));
    set(Column::lane, Int32GetDatum(of_lane));
    set(Column::layout, Int32GetDatum(of_layout));
    set(Column::topic, varlena(one.topic));
    if (one.key) set(Column::key, varlena(*one.key));
    if (since[i] != not_refusing) set(Column::since_attempt, Int32GetDatum(since[i]));
    set(Column::segment, Int32GetDatum(one.segment));
    set(Column::row_lane, Int32GetDatum(of_lane));
    set(Column::row_xid, UInt64GetDatum(one.xid));
    set(Column::message_id, PointerGetDatum(one.message_id.data()));
    set(Column::enqueued_at, TimestampTzGetDatum(one.enqueued_at));
    set(Column::parked_at, TimestampTzGetDatum(now));
    rows.add();
  }
  rows.finish();
  table_close(table, NoLock);
}

}  // namespace

void park(int32 lane, int32 layout, std::span<const Parked> parked) {
  if (parked.empty()) return;
  std::unordered_map<std::string_view, std::size_t> places;
  std::vector<std::string_view> topics;
  std::vector<std::size_t> place;
  place.reserve(parked.size());
  for (const Parked& one : parked) {
    const auto [at, made] = places.try_emplace(one.topic, topics.size());
    if (made) topics.push_back(one.topic);
    place.push_back(at->second);
  }
  std::vector<int32> attempts(topics.size());
  pg::call([&] { attempts_before(lane, topics, attempts.data()); });
  // The attempts of its topic that a message was not part of: what is parked when the topic failed first was tried with it, what
  // comes later was not.
  std::vector<int32> since;
  since.reserve(parked.size());
  for (std::size_t i = 0; i < parked.size(); i++)
    since.push_back(parked[i].behind_dead ? not_refusing : attempts[place[i]]);
  pg::call([&] { insert_parked(lane, layout, parked, since.data()); });
}

}  // namespace outbox::retry
