#include "managed/relay/known.hpp"

#include <algorithm>
#include <cstring>
#include <numeric>

#include "base/pg/error.hpp"
#include "send/retry/stored_in.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::relay {

namespace {

bool is_version_7(const MessageId& id) { return id[6] >> 4U == 7; }

// The source has made the id for this row: it begins with the millisecond of the row.
bool is_generated(const SourceRow& row) {
  std::int64_t ms = 0;
  for (std::size_t i = 0; i < 6; i++) ms = ms * 256 + row.message_id[i];
  return is_version_7(row.message_id) &&
         ms - int64{POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE} * 86'400'000 == row.enqueued_at / 1000;
}

// Server code. nullptr: the row keeps its id.
const pg_uuid_t* substitute_for(const SourceRow& row, const char* source, bool is_noted, const SourceRow& first) {
  static pg::Statement select{"SELECT outbox._substitute_id($1, $2, $3, $4, $5, $6, $7)"};
  const auto topic_of = [](const SourceRow& of) {
    return pg::Value(BYTEAOID,
                     PointerGetDatum(cstring_to_text_with_len(of.topic.data(), static_cast<int>(of.topic.size()))));
  };
  return DatumGetUUIDP(select(uuid_value(row.message_id), source, topic_of(row),
                              pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(row.enqueued_at)), is_noted,
                              is_generated(row), topic_of(first))[0]
                           .datum(1, UUIDOID));
}

}  // namespace

std::vector<Known> look_up_states(std::span<const MessageId> ids) {
  static pg::Statement select{"SELECT n, state, id, resent, reason FROM outbox._fetched_states($1)"};
  constexpr std::array<std::string_view, 8> states{"",         "pending",       "parked", "dead",
                                                   "blocking", "blocking_here", "done",   "discarded"};
  // PostgreSQL would sort them for its index scans, and takes several times as long for that.
  std::vector<std::size_t> order(ids.size());
  std::iota(order.begin(), order.end(), 0);
  std::ranges::stable_sort(order, [ids](std::size_t a, std::size_t b) {
    return std::memcmp(ids[a].data(), ids[b].data(), ids[a].size()) < 0;
  });
  const auto value = [ids](std::size_t i) { return uuid_value(ids[i]); };
  std::vector<Known> all(ids.size());
  for (std::size_t i = 1; i < order.size(); i++)
    if (ids[order[i]] == ids[order[i - 1]]) all[order[i]].is_repeat = true;
  for (const pg::Row& row : pg::call([&] { return select(pg::array(order, value)); })) {
    const auto text = [&row](int column) { return pg::call([&] { return row.bytes(column); }); };
    const auto state = static_cast<Known::State>(std::ranges::find(states, text(2)) - states.begin());
    Known& message = all[order[row.int8(1) - 1]];
    message = {state, row.int8(3), row.boolean(4), message.is_repeat, printable(text(5))};
  }
  return all;
}

std::vector<Known> substitute_taken_ids(std::span<SourceRow> rows, const std::string& source) {
  std::vector<MessageId> ids(rows.size());
  std::ranges::transform(rows, ids.begin(), &SourceRow::message_id);
  std::vector<Known> states = look_up_states(ids);
  bool has_changed = false;
  for (std::size_t i = 0; i < rows.size(); i++) {
    SourceRow& row = rows[i];
    const bool is_noted = states[i].state != Known::State::new_or_lapsed;
    // The ids that this database has generated are in no table.
    const bool may_be_ours = is_version_7(row.message_id) && !is_generated(row);
    if (!is_noted && !may_be_ours && !states[i].is_repeat && !row.dead_reason) continue;
    const SourceRow& first = states[i].is_repeat ? rows[std::ranges::find(ids, ids[i]) - ids.begin()] : row;
    const pg_uuid_t* substitute = pg::call([&] { return substitute_for(row, source.c_str(), is_noted, first); });
    if (!substitute) continue;
    row.taken_id = row.message_id;
    std::ranges::copy(substitute->data, row.message_id.begin());
    ids[i] = row.message_id;
    has_changed = true;
  }
  return has_changed ? look_up_states(ids) : states;
}

void let_lapse(const std::vector<retry::Lapsed>& parked) {
  retry::forget_lapsed(parked);  // waits for an open withdrawal
  const pg::Value ids = pg::array(parked, &retry::Lapsed::id);
  if (pg::sql("SELECT FROM outbox._parked p WHERE p.id = ANY ($1)", ids).count != parked.size())
    ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                    errmsg("a parked message was withdrawn or sent while it was fetched again")));
  retry::delete_parked(ids);
}

}  // namespace outbox::relay
