// Tells the follower of a migration as soon as that is committed, since a copy's records wait for it. Server code.
//
// The follower also finds each migration by itself, within two seconds of being idle. So this signal may be lost, as
// that of a prepared transaction is, or be needless, as after the rollback of a savepoint.
#include <utility>

#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"

namespace outbox::follow {

namespace {

uint32 news_for_follower = 0;

// The follower would meet the migration's locks at XACT_EVENT_COMMIT.
void wake_after_locks(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void* /*argument*/) {
  if (phase != RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level || news_for_follower == 0) return;
  const uint32 news = std::exchange(news_for_follower, 0);
  if (shared::Database* database = is_commit && shared::get() ? shared::find(MyDatabaseId) : nullptr)
    shared::wake_follower(database, news);
}

Datum wake_follower(PG_FUNCTION_ARGS) {
  static bool is_registered = false;
  if (!std::exchange(is_registered, true)) RegisterResourceReleaseCallback(wake_after_locks, nullptr);
  news_for_follower |= PG_GETARG_BOOL(0) ? shared::told_of_columns : shared::told_of_tables;
  PG_RETURN_VOID();
}

}  // namespace

}  // namespace outbox::follow

OUTBOX_SERVER_FUNCTION(outbox_wake_follower, outbox::follow::wake_follower);
