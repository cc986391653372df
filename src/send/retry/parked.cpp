#include "send/retry/parked.hpp"

#include <algorithm>
#include <span>

#include "base/pg/error.hpp"
#include "base/pg/sql.hpp"
#include "send/claim/fetch.hpp"
#include "send/retry/refusing.hpp"
#include "send/retry/stored_in.hpp"
#include "write/topic/rule.hpp"

namespace outbox::retry {

std::vector<Due> read_schedule(int32 lane) {
  static pg::Statement select{
      "SELECT h.topic, CASE WHEN pg_catalog.isfinite(h.next_attempt_at) THEN "
      "(EXTRACT(epoch FROM h.next_attempt_at - pg_catalog.clock_timestamp()) * 1000)::bigint ELSE 0 END, "
      "h.error_code "
      "FROM outbox._held_topic h WHERE h.lane = $1"};
  const pg::Result refusing = pg::call([lane] {
    topic::load_rules();
    return select(lane);
  });
  std::vector<Due> schedule;
  for (const pg::Row& row : refusing) {
    const std::string_view topic = pg::call([&] { return row.bytes(1); });
    const std::int64_t wait = row.int8(2);
    const bool due = wait <= 0 || wait > topic::rule_of(topic).backoff_cap_ms;
    schedule.push_back({std::string(topic), due ? 0 : wait, row.int4(3)});
  }
  return schedule;
}

namespace {

// The columns are the arguments of `take`. A few at a time, as there may be millions.
void each_key(const char* sql, std::initializer_list<pg::Value> values, const KeySink& take) {
  constexpr long step = 10'000;
  pg::Cursor cursor = pg::call([&] { return pg::Cursor(nullptr, sql, values); });
  for (;;) {
    const pg::Result rows = pg::call([&] { return cursor.fetch(step); });
    if (rows.count == 0) break;
    for (const pg::Row& row : rows) {
      const std::string_view topic = pg::call([&] { return row.bytes(1); });
      const std::string_view key = pg::call([&] { return row.bytes(2); });
      take(topic, key.data() ? std::optional(key) : std::nullopt, {row.int8(3), row.int8(4)});
    }
  }
  pg::call([&] { cursor.close(); });
}

}  // namespace

void read_keys(int32 lane, std::span<const std::string> topics, const KeySink& take) {
#define OUTBOX_KEYS "SELECT DISTINCT p.topic, p.key, 0::bigint, 0::bigint FROM outbox._parked p WHERE p.lane = $1"
  if (topics.empty()) each_key(OUTBOX_KEYS, {lane}, take);
  for (const std::string& topic : topics)
    each_key(OUTBOX_KEYS " AND p.topic = $2", {lane, pg::call([&] { return pg::Value(std::string_view(topic)); })},
             take);
#undef OUTBOX_KEYS
}

void read_dead_keys(const KeySink& take) {
  each_key(
      "SELECT d.topic, d.key, d.first_id, d.id FROM outbox._dead_letter d WHERE d.key IS NOT NULL AND " OUTBOX_BLOCKING,
      {}, take);
}

bool lock_topic(int32 lane, std::string_view topic) {
  return pg::call([&] { return lock_refusing_topic(lane, topic); });
}

namespace {

// The planner is to know how few they are.
#define OUTBOX_PLACES                                                               \
  "SELECT p.place, p.id, p.segment FROM outbox._parked p "                          \
  "WHERE p.lane = $1 AND p.topic = $2 AND p.place > $3 AND NOT " OUTBOX_BEHIND_DEAD \
  " ORDER BY p.lane, p.topic, p.place LIMIT "

// Server code. `most`: 1 or 1000.
pg::Result read_places(int32 lane, std::string_view topic, int64 after, std::size_t most) {
  static pg::Statement first{OUTBOX_PLACES "1"};
  static pg::Statement some{OUTBOX_PLACES "1000"};
  return (most == 1 ? first : some)(lane, topic, after);
}

// Server code. The messages themselves, a few at a time as they may be large; in the order of `places`. How many of them were
// looked for: all, or less when no more fitted.
std::size_t read_messages(std::span<const pg::Row> places, const claim::Budget& budget, claim::Batch& batch) {
  constexpr long step = 16;
  constexpr int place_column = 11;
  Ids rows;
  for (const pg::Row& place : places) rows.add(place.int8(2));
  const char* sql = psprintf(
      "SELECT m.id, m.xid, m.enqueued_at, m.message_id, m.segment, m.lane, m.topic, m.key, m.payload, m.headers, "
      "u.place FROM unnest($1) WITH ORDINALITY AS u (id, place) JOIN outbox._parked p ON p.id = u.id JOIN %s ORDER BY "
      "u.place",
      join_with_messages(places[0].int4(3), rows));
  pg::Cursor cursor(nullptr, sql, {pg::array(places, [](const pg::Row& place) { return place.int8(2); })});
  std::size_t looked = 0;
  while (looked < places.size() && batch.cost() < budget.cost) {
    const pg::Result messages = cursor.fetch(step);
    if (messages.count > 0) claim::add_rows(messages, batch);
    looked =
        messages.count > 0 ? static_cast<std::size_t>(messages[messages.count - 1].int8(place_column)) : places.size();
  }
  cursor.close();
  return looked;
}

}  // namespace

Fed feed(int32 lane, std::string_view topic, std::int64_t place, std::size_t most, const claim::Budget& budget,
         claim::Batch& batch) {
  const pg::Result places = pg::call([&] { return read_places(lane, topic, place, most); });
  Fed fed;
  while (fed.rows < places.count) {
    const pg::Row* first = &places[fed.rows];
    const pg::Row* end =
        std::find_if(first, places.end(), [first](const pg::Row& row) { return row.int4(3) != first->int4(3); });
    // Whose message is not there, stays parked: somebody has dropped the table.
    fed.rows += pg::call([&] { return read_messages({first, end}, budget, batch); });
    if (batch.cost() >= budget.cost) break;
  }
  if (fed.rows > 0) fed.last_place = places[fed.rows - 1].int8(1);
  fed.sent = batch.records.size();
  fed.end = fed.rows == places.count && places.count < most;
  claim::place_headers(batch);
  for (publish::Record& record : batch.records) record.again = true;
  return fed;
}

}  // namespace outbox::retry
