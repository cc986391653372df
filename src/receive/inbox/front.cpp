#include "receive/inbox/front.hpp"

#include <algorithm>

namespace outbox::consume {

namespace {

struct Hint {
  char subscription[256];
  TimestampTz due_from;
  TimestampTz noted_from;
  std::chrono::steady_clock::time_point valid_until;
  bool was_expensive;  // A process's first scan also reads catalogs, so one says nothing.
};

Hint& hint_of(const char* subscription) {
  static Hint hints[16];
  static std::size_t made = 0;
  for (Hint& hint : hints)
    if (strcmp(hint.subscription, subscription) == 0) return hint;
  Hint& hint = hints[made++ % std::size(hints)] = {};
  strlcpy(hint.subscription, subscription, sizeof hint.subscription);
  return hint;
}

int64 pages_read() { return pgBufferUsage.shared_blks_hit + pgBufferUsage.shared_blks_read; }

pg::Value time_value(TimestampTz time) { return {TIMESTAMPTZOID, TimestampTzGetDatum(time)}; }

// Most transactions commit within this margin after they have given a row its time.
TimestampTz next_bound(const pg::Value& first, TimestampTz now) {
  constexpr int64 margin_us = 250'000;
  return std::min<TimestampTz>(first.null ? now : DatumGetTimestampTz(first.datum), now - margin_us);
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
    if (is_expensive && hint.was_expensive) hint.valid_until = began + 50 * (std::chrono::steady_clock::now() - began);
    hint.was_expensive = is_expensive;
  }
  hint.due_from = next_bound(row.value(1), now);
  hint.noted_from = next_bound(row.value(2), now);
  return {row.value(1), row.value(2), now};
}

std::chrono::milliseconds until_next_due(const char* subscription, const Front& front) {
  static pg::Statement select{"SELECT outbox._next_due($1, $2, $3)"};
  const TimestampTz until = TimestampTzPlusMilliseconds(front.found_at, longest_sleep.count());
  const pg::Row row = select(subscription, time_value(front.found_at), time_value(until))[0];
  if (row.is_null(1)) return longest_sleep;
  return std::min(longest_sleep,
                  std::chrono::milliseconds(TimestampDifferenceMilliseconds(GetCurrentTimestamp(), row.int8(1))));
}

}  // namespace outbox::consume
