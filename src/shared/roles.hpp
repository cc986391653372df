// The kinds of processes that a database has, and their places in its slot of shared memory: first the workers, then one of each
// other kind.
#pragma once

#include <algorithm>
#include <cstdint>
#include <iterator>

#include "settings.hpp"

namespace outbox::shared {

enum class Role : std::uint8_t { worker, maintenance, consumer, archive, webhook };

struct RoleInfo {
  const char* type;  // as pg_stat_activity and outbox.workers show it
  const char* function;
  bool on_demand;  // maintenance starts it when there is something to do; else the launcher keeps it running
};
inline constexpr RoleInfo roles[] = {
    {"outbox worker", "outbox_worker_main", false},     {"outbox maintenance", "outbox_maintenance_main", false},
    {"outbox consumer", "outbox_consumer_main", false}, {"outbox archive", "outbox_archive_main", true},
    {"outbox webhook", "outbox_webhook_main", true},
};

inline int workers_each() { return settings::max_workers_per_database; }
inline int processes_each() { return workers_each() + static_cast<int>(std::size(roles)) - 1; }
// The place of the role's first process.
inline int place_of(Role role) { return role == Role::worker ? 0 : workers_each() + static_cast<int>(role) - 1; }
inline const RoleInfo& role_at(int process) { return roles[std::max(process - workers_each() + 1, 0)]; }

}  // namespace outbox::shared
