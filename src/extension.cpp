// The library's entry: magic, settings, hooks, launcher. Nothing else.
#include "base/citus/citus.hpp"
#include "base/pg/postgres.hpp"
#include "base/pg/sql_version.hpp"
#include "base/process/process.hpp"
#include "base/shared/shared.hpp"
#include "launcher/dumped_grants.hpp"
#include "launcher/hooks.hpp"
#include "settings.hpp"
#include "table/mirror/mirror.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/identity.hpp"
#include "write/schema/catalog.hpp"
#include "write/topic/format.hpp"
#include "write/topic/rule.hpp"

#if PG_VERSION_NUM < 140001
#error "outbox needs PostgreSQL 14.1 or later: 14.0 does not report every prepared transaction that holds a lock"
#endif

extern "C" {
PG_MODULE_MAGIC;
PGDLLEXPORT void _PG_init(void);
}

void _PG_init(void) {
  using namespace outbox;
  settings::define(enqueue::check_headers_setting);
  pg::define_sql_version_callback();
  enqueue::define_commit_callbacks();
  citus::define_hooks();
  enqueue::define_open_segment_callback();
  topic::define_rules_callback();
  topic::define_formats_callback();
  schema::define_catalog_callback();
  mirror::define_table_writer();
  if (!IsBinaryUpgrade) launcher::define_grant_hook();  // pg_upgrade brings the functions along.
  // Also without shared_preload_libraries: a server may be promoted first and preload the library later.
  shared::set_started_as_standby(identity::note_standby());
  if (!process_shared_preload_libraries_in_progress) {
    if (creating_extension)
      ereport(WARNING, (errmsg("messages will not be published: the library of outbox is not loaded at server start"),
                        errhint("Add outbox to shared_preload_libraries and restart the server.")));
    return;
  }
  // pg_upgrade runs the server: a process that writes now spoils what it has read, or is about to copy.
  if (IsBinaryUpgrade) return;
  shared::request();
  launcher::define_hooks();
  process::define_eviction_callback();
  process::register_launcher();
}
