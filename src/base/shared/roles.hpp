// The kinds of processes that a database has, and their places in its slot of shared memory: in the order of Role. There are
// several workers and consumers, and one of each other kind.
#pragma once

#include <cstdint>
#include <iterator>

#include "settings.hpp"

namespace outbox::shared {

enum class Role : std::uint8_t { worker, maintenance, relay, follower, consumer, archive, webhook };

struct RoleInfo {
  const char* type;  // as pg_stat_activity and outbox.workers show it
  const char* function;
  bool on_demand;  // maintenance starts it when there is something to do; else the launcher keeps it running
};
inline constexpr RoleInfo roles[] = {
    {"outbox worker", "outbox_worker_main", false},     {"outbox maintenance", "outbox_maintenance_main", false},
    {"outbox relay", "outbox_relay_main", false},       {"outbox follower", "outbox_follower_main", false},
    {"outbox consumer", "outbox_consumer_main", false}, {"outbox archive", "outbox_archive_main", true},
    {"outbox webhook", "outbox_webhook_main", true},
};

inline int workers_each() { return settings::max_workers_per_database; }
// The place of the role's first process.
inline int place_of(Role role) {
  return static_cast<int>(role) + (role > Role::worker ? workers_each() - 1 : 0) +
         (role > Role::consumer ? settings::max_consumers - 1 : 0);
}
inline int processes_each() { return place_of(Role::webhook) + 1; }
inline int last_consumer() { return place_of(Role::archive) - 1; }
inline bool is_consumer(int process) { return place_of(Role::consumer) <= process && process <= last_consumer(); }
inline const RoleInfo& role_at(int process) {
  int role = static_cast<int>(std::size(roles)) - 1;
  while (place_of(static_cast<Role>(role)) > process) role--;
  return roles[role];
}

}  // namespace outbox::shared
