// Tells the follower of a migration as soon as that is committed, since a copy's records wait for it. Tells
// the consumer processes of marks likewise. Server code.
//
// The follower also finds each migration by itself, within four seconds of being idle. So this signal may be lost, as
// that of a prepared transaction is, or be needless, as after the rollback of a savepoint.
#include <utility>

#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"
#include "receive/consume/wait.hpp"

namespace outbox::follow {

namespace {

uint32 news_for_follower = 0;
bool has_news_of_marks = false;

// The follower would meet the migration's locks at XACT_EVENT_COMMIT.
void wake_after_locks(ResourceReleasePhase phase, bool is_commit, bool is_top_level, void* /*argument*/) {
  if (phase != RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level) return;
  if (std::exchange(has_news_of_marks, false) && is_commit) consume::tell_consumers(consume::told_of_marks);
  if (news_for_follower == 0) return;
  const uint32 news = std::exchange(news_for_follower, 0);
  if (shared::Database* database = is_commit && shared::get() ? shared::find(MyDatabaseId) : nullptr)
    shared::wake_follower(database, news);
}

void register_callback() {
  static bool is_registered = false;
  if (!std::exchange(is_registered, true)) RegisterResourceReleaseCallback(wake_after_locks, nullptr);
}

Datum wake_marks(PG_FUNCTION_ARGS) {
  register_callback();
  if (PG_GETARG_BOOL(0))
    has_news_of_marks = true;
  else
    consume::tell_consumers(consume::told_of_marks);
  PG_RETURN_VOID();
}

Datum wake_follower(PG_FUNCTION_ARGS) {
  register_callback();
  news_for_follower |= PG_GETARG_BOOL(0) ? shared::told_of_columns : shared::told_of_tables;
  PG_RETURN_VOID();
}

}  // namespace

}  // namespace outbox::follow

OUTBOX_SERVER_FUNCTION(outbox_wake_follower, outbox::follow::wake_follower);
OUTBOX_SERVER_FUNCTION(outbox_wake_marks, outbox::follow::wake_marks);
