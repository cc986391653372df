#include "receive/inbox/front.hpp"

#include <algorithm>

#include "base/pg/error.hpp"

namespace outbox::consume {

namespace {

struct Hint {
  char subscription[256];
  TimestampTz due_from;
  TimestampTz noted_from;
  std::chrono::steady_clock::time_point valid_until;
  bool was_expensive;  // A process's first scan also reads catalogs, so one says nothing.
};

// The limit only matters to a process that has seen many subscriptions come and go.
Hint& hint_of(const char* subscription) {
  constexpr long most_hints = 4096;
  static HTAB* hints = nullptr;
  if (hints && hash_get_num_entries(hints) > most_hints) hash_destroy(std::exchange(hints, nullptr));
  if (!hints) {
    HASHCTL layout{};
    layout.keysize = sizeof Hint::subscription;
    layout.entrysize = sizeof(Hint);
    hints = hash_create("outbox inbox fronts", 16, &layout, HASH_ELEM | HASH_STRINGS);
  }
  bool is_known = false;
  Hint& hint = *static_cast<Hint*>(hash_search(hints, subscription, HASH_ENTER, &is_known));
  if (!is_known) {
    hint.valid_until = {};
    hint.was_expensive = false;
  }
  return hint;
}

int64 pages_read() { return pgBufferUsage.shared_blks_hit + pgBufferUsage.shared_blks_read; }

pg::Value time_value(TimestampTz time) { return {TIMESTAMPTZOID, TimestampTzGetDatum(time)}; }

// Most transactions commit within this margin after they have given a row its time.
TimestampTz next_bound(const pg::Value& first, TimestampTz now) {
  constexpr int64 margin_us = 250'000;
  return std::min<TimestampTz>(first.null ? now : DatumGetTimestampTz(first.datum), now - margin_us);
}

std::chrono::milliseconds until_due(pg::Statement& select, const char* name, TimestampTz after) {
  const TimestampTz until = TimestampTzPlusMilliseconds(after, longest_sleep.count());
  const pg::Row row = select(name, time_value(after), time_value(until))[0];
  if (row.is_null(1)) return longest_sleep;
  return std::min(longest_sleep,
                  std::chrono::milliseconds(TimestampDifferenceMilliseconds(GetCurrentTimestamp(), row.int8(1))));
}

Datum find_front_sql(PG_FUNCTION_ARGS) {
  TupleDesc desc = nullptr;
  if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE) elog(ERROR, "return type must be a row type");
  const Front front = find_front(text_to_cstring(PG_GETARG_TEXT_PP(0)));
  Datum values[] = {front.due_at.datum, front.noted_at.datum};
  bool nulls[] = {front.due_at.null, front.noted_at.null};
  PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls)));
}

}  // namespace

Front find_front(const char* subscription) {
  static pg::Statement select{"SELECT * FROM outbox._inbox_front($1, $2, $3)"};
  constexpr int64 many_pages = 64;
  Hint& hint = hint_of(subscription);
  const auto began = std::chrono::steady_clock::now();
  const TimestampTz now = GetCurrentTimestamp();
  const bool is_whole = began >= hint.valid_until;
  if (is_whole) hint.due_from = hint.noted_from = DT_NOBEGIN;
  const int64 pages_before = pages_read();
  const pg::Row row = select(subscription, time_value(hint.due_from), time_value(hint.noted_from))[0];
  if (is_whole) {
    const bool is_expensive = pages_read() - pages_before > many_pages;
    if (is_expensive && hint.was_expensive) hint.valid_until = began + 100 * (std::chrono::steady_clock::now() - began);
    hint.was_expensive = is_expensive;
  }
  hint.due_from = next_bound(row.value(1), now);
  hint.noted_from = next_bound(row.value(2), now);
  return {row.value(1), row.value(2), now};
}

std::chrono::milliseconds until_next_due(const char* subscription, const Front& front) {
  static pg::Statement select{"SELECT outbox._next_due($1, $2, $3)"};
  return until_due(select, subscription, front.found_at);
}

std::chrono::milliseconds until_next_due_for(const char* consumer, TimestampTz after) {
  static pg::Statement select{"SELECT outbox._next_due_for($1, $2, $3)"};
  return until_due(select, consumer, after);
}

}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_find_front, outbox::consume::find_front_sql);
