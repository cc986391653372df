// Which further processes a database needs. Maintenance tells the launcher. Server code.
#pragma once

#include "base/pg/lookup.hpp"
#include "table_hooks.hpp"

namespace outbox::maintain {

inline bool needs_consumer() {
  return pg::has_row("_subscription") || pg::has_row("_watched_group") || pg::has_row("_missing_ack_handler") ||
         pg::has_row("_source_in_need");
}
inline bool needs_ack_walk() { return pg::has_row("_expected_ack"); }
inline bool needs_relay() { return pg::has_row("_source"); }
inline bool needs_follower() {
  return pg::has_row(table_hooks::followed_schemas) || pg::has_row(table_hooks::followed_sources);
}

}  // namespace outbox::maintain
