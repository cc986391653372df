#include "base/shared/sources.hpp"

#include <algorithm>

#include "base/shared/shared.hpp"

namespace outbox::shared {

namespace {

template <class Condition>
bool any_source(Condition condition) {
  LWLockAcquire(get()->lock, LW_SHARED);
  const bool found = std::any_of(sources(), sources() + max_sources, [&condition](const Source& source) {
    return source.database == MyDatabaseId && condition(source);
  });
  LWLockRelease(get()->lock);
  return found;
}

}  // namespace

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
    const SourceStatus& status = source.status;
    return source.database == MyDatabaseId && (!status.is_up() || status.is_stale() || status.stands_back() ||
                                               status.backlog.stalled_since != 0 || is_without_standby(status.code));
  });
}

bool stands_back_from(const char* name) {
  return any_source(
      [name](const Source& source) { return strcmp(source.name, name) == 0 && source.status.stands_back(); });
}

bool waits_for_any_source() {
  return any_source([](const Source& source) { return source.status.state == SourceState::waiting; });
}

bool have_sources_settled(TimestampTz time) {
  TimestampTz earliest = DT_NOEND;
  LWLockAcquire(get()->lock, LW_SHARED);
  for (const Source* source = sources(); source != sources() + max_sources; source++)
    if (source->database == MyDatabaseId) earliest = std::min(earliest, source->status.settled_until);
  LWLockRelease(get()->lock);
  return earliest != DT_NOEND && earliest >= time;  // Without any, the relay process is just being started.
}

int32 key_of(std::string_view name) {
  const uint32 hash = hash_bytes(reinterpret_cast<const unsigned char*>(name.data()), static_cast<int>(name.size()));
  return static_cast<int32>(hash % PG_INT32_MAX) + 1;
}

void show_reached_kafka(const ReachedKafka& reached) {
  Database* database = find(MyDatabaseId);
  if (!database) return;
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  if (!reached.cluster.empty())
    strlcpy(database->reached_cluster, reached.cluster.c_str(), sizeof database->reached_cluster);
  database->is_kafka_up = reached.is_up;
  LWLockRelease(get()->lock);
}

ReachedKafka reached_kafka() {
  Database* database = find(MyDatabaseId);
  if (!database) return {};
  char cluster[sizeof database->reached_cluster];
  LWLockAcquire(get()->lock, LW_SHARED);
  strlcpy(cluster, database->reached_cluster, sizeof cluster);
  const bool is_up = database->is_kafka_up;
  LWLockRelease(get()->lock);
  return {cluster, is_up && pg_atomic_read_u32(&worker_at(database, 0)->pid) != 0};
}

void bind_to_cluster(Source* source, std::optional<int32> cluster) {
  LWLockAcquire(get()->lock, LW_EXCLUSIVE);
  source->cluster = cluster;
  LWLockRelease(get()->lock);
}

bool may_use_kafka(const char* name, const ReachedKafka& kafka) {
  const int32 key = kafka.key();
  return any_source([name, key](const Source& source) {
    return strcmp(source.name, name) == 0 && (source.cluster == 0 || source.cluster == key);
  });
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
