// The time that marks the copies of one outbox.replay(). A copy that fails is known by its message and this time, so no two calls
// may have the same. Server code.
#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"

namespace outbox::message {

namespace {

Datum replay_time(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  const TimestampTz now = GetCurrentTimestamp();
  shared::Shared* shared = shared::get();
  if (!shared) PG_RETURN_TIMESTAMPTZ(now);
  uint64 newest = pg_atomic_read_u64(&shared->replayed_at);
  uint64 mine = 0;
  do mine = Max(static_cast<uint64>(now), newest + 1);
  while (!pg_atomic_compare_exchange_u64(&shared->replayed_at, &newest, mine));
  PG_RETURN_TIMESTAMPTZ(static_cast<TimestampTz>(mine));
}

}  // namespace
}  // namespace outbox::message

OUTBOX_SERVER_FUNCTION(outbox_replay_time, outbox::message::replay_time);
