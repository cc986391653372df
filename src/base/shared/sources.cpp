#include "base/shared/sources.hpp"

#include <algorithm>

#include "base/shared/shared.hpp"

namespace outbox::shared {

Source* add_source(const char* name) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  Source* const end = sources() + max_sources;
  Source* free = std::find_if(sources(), end, [](const Source& source) { return !OidIsValid(source.database); });
  if (free != end) {
    *free = {};
    free->database = MyDatabaseId;
    free->status.since = GetCurrentTimestamp();
    strlcpy(free->name, name, sizeof free->name);
  }
  LWLockRelease(get()->lock);
  return free != end ? free : nullptr;
}

void remove_source(Source* source) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  source->database = InvalidOid;
  LWLockRelease(get()->lock);
}

void show_source(Source* source, const SourceStatus& status) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  source->status = status;
  LWLockRelease(get()->lock);
}

bool any_source_has_trouble() {
  return std::any_of(sources(), sources() + max_sources, [](const Source& source) {
    return source.database == MyDatabaseId &&
           (!source.status.is_up() || source.status.is_stale() || source.status.backlog.stalled_since != 0);
  });
}

bool have_sources_settled(TimestampTz time) {
  TimestampTz earliest = DT_NOEND;
  LWLockAcquire(get()->lock, LW_SHARED);
  for (const Source* source = sources(); source != sources() + max_sources; source++)
    if (source->database == MyDatabaseId) earliest = std::min(earliest, source->status.settled_until);
  LWLockRelease(get()->lock);
  return earliest != DT_NOEND && earliest >= time;  // Without any, the relay process is just being started.
}

void begin_lease(Source* source, Lease lease) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  source->lease = lease;
  LWLockRelease(get()->lock);
}

// Both functions read the clock under the lock, so a worker that has found a lease run out is never wrong about it.
bool renew_lease(Source* source, Lease::Clock::time_point until) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  const bool lasts = Lease::Clock::now() < source->lease.until;
  if (lasts) source->lease.until = until;
  LWLockRelease(get()->lock);
  return lasts;
}

std::optional<Lease> lease_of(const char* name) {
  std::optional<Lease> lease;
  LWLockAcquire(get()->lock, LW_SHARED);
  for (const Source* source = sources(); source != sources() + max_sources; source++)
    if (source->database == MyDatabaseId && strcmp(source->name, name) == 0 &&
        Lease::Clock::now() < source->lease.until)
      lease = source->lease;
  LWLockRelease(get()->lock);
  return lease;
}

}  // namespace outbox::shared
