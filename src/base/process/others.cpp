#include "base/process/others.hpp"

#include <cstdlib>
#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::process {

namespace {

// Each look copies the status of all sessions.
constexpr TimestampTz look_every_us = 50'000;

// A session in pg_sleep() or outbox.drain() may be waiting for the very work that would rest for it.
bool is_asleep(int pid) {
  constexpr uint32 class_bits = 0xFF000000U;
  const PGPROC* session = BackendPidGetProc(pid);
  const uint32 waits_for = session ? session->wait_event_info & class_bits : 0;
  return waits_for == PG_WAIT_TIMEOUT || waits_for == PG_WAIT_EXTENSION;
}

// Without track_activities nothing is known of a session, so it counts as working.
bool works(const PgBackendStatus& status, TimestampTz since) {
  if (status.st_backendType == B_BG_WORKER) {
    const char* type = GetBackgroundWorkerTypeByPid(status.st_procpid);
    if (!type || std::string_view(type).starts_with("outbox")) return false;
  } else if (status.st_backendType != B_BACKEND) {
    return false;
  }
  return status.st_state == STATE_DISABLED || status.st_state_start_timestamp > since ||
         (status.st_state == STATE_RUNNING && !is_asleep(status.st_procpid));
}

}  // namespace

bool others_work() {
  static TimestampTz looked_at = 0;
  static bool answer = true;
  const TimestampTz now = GetCurrentTimestamp();
  if (std::abs(now - looked_at) < look_every_us) return answer;
  looked_at = now;
  answer = false;
  for (int place = pgstat_fetch_stat_numbackends(); place > 0 && !answer; place--)
    answer = works(pg::backend_status(place), now - look_every_us);
  return answer;
}

}  // namespace outbox::process
