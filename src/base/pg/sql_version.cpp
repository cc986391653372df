#include "base/pg/sql_version.hpp"

#include <algorithm>
#include <span>
#include <string_view>

#include "base/pg/invalidation.hpp"
#include "base/pg/lookup.hpp"
#include "version.hpp"

namespace outbox::pg {

namespace {

// Older SQL comes back only by the rollback of an update or by CREATE EXTENSION, and both invalidate relations.
uint64 relation_changes = 1;
uint64 usable_at_change = 0;

bool is_among(std::span<const char* const> versions, std::string_view version) {
  return std::ranges::find(versions, version) != versions.end();
}

}  // namespace

bool is_in_own_script() { return creating_extension && CurrentExtensionObject == extension_oid(); }

bool is_released_version(const char* version) { return is_among(earlier_sql_versions, version); }

bool is_sql_too_old() {
  if (usable_at_change == relation_changes || is_in_own_script()) return false;
  const uint64 seen = relation_changes;
  const char* version = extension_version();
  const auto before_last_release = std::span(earlier_sql_versions).first(std::size(earlier_sql_versions) - 1);
  if (version && is_among(before_last_release, version)) return true;
  usable_at_change = seen;
  return false;
}

void refuse_too_old_sql() {
  if (!is_sql_too_old()) return;
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("extension \"outbox\" must be updated"),
                  errdetail("This database has version %s, which is too old for version %s of the library.",
                            extension_version(), library_version),
                  errhint("Run ALTER EXTENSION outbox UPDATE as a superuser. With outbox.auto_update = on, the worker "
                          "does that by itself, or says in the server log why it cannot.")));
}

bool is_sql_current() {
  const char* version = extension_version();
  return version && strcmp(version, sql_version) == 0 && !is_in_own_script();
}

void define_sql_version_callback() {
  on_relation_change([](Oid) { relation_changes++; });
}

}  // namespace outbox::pg
