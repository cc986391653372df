#include "table/mirror/ddl.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/sql_version.hpp"

namespace outbox::mirror {

namespace {

// A database without mirrors runs no SQL for them. SnapshotSelf sees a first one as soon as it is committed.
bool may_be_mirrored(Oid table) {
  if (!OidIsValid(table) || creating_extension || XactReadOnly) return false;
  const char kind = get_rel_relkind(table);
  return (kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE) &&
         get_rel_persistence(table) == RELPERSISTENCE_PERMANENT && get_rel_namespace(table) != pg::schema_oid() &&
         OidIsValid(pg::extension_oid()) && pg::has_row("_mirror", SnapshotSelf);
}

// SQL that is too old cannot note what becomes of a mirror's table, so the statement fails for such a table only.
bool is_to_note(Oid table) {
  constexpr const char* find_mirror =
      "SELECT FROM outbox._mirror WHERE target OPERATOR(pg_catalog.=) $1 "
      "OR target OPERATOR(pg_catalog.=) ANY (SELECT pg_catalog.pg_partition_ancestors($1))";
  if (!may_be_mirrored(table)) return false;
  if (!pg::is_sql_too_old()) return true;
  if (pg::as_owner([=] { return pg::sql(find_mirror, pg::oid_value(table)).count > 0; })) pg::refuse_too_old_sql();
  return false;
}

// IsA() and castNode() would mean the Node of this namespace.
const RangeVar* altered_by(::Node* statement) {
  if (statement->type == T_AlterTableStmt) return reinterpret_cast<AlterTableStmt*>(statement)->relation;
  if (statement->type != T_RenameStmt) return nullptr;
  const RenameStmt* rename = reinterpret_cast<RenameStmt*>(statement);
  return rename->renameType == OBJECT_COLUMN ? rename->relation : nullptr;
}

}  // namespace

// The server calls the hook before it has checked the right. If that check fails, the difference is rolled back. The table is not locked
// yet either, so a batch may be about to commit its first rows.
void note_truncate(Oid table) {
  static pg::Statement note{"SELECT outbox._mirror_is_truncated($1, $2)"};
  if (!is_to_note(table)) return;
  const bool has_writer = !ConditionalLockRelationOid(table, ShareLock);
  if (!has_writer) UnlockRelationOid(table, ShareLock);
  pg::as_owner([=] { note(pg::oid_value(table), has_writer); });
}

void after_utility(::Node* statement) {
  static pg::Statement note{"SELECT outbox._mirror_was_altered($1)"};
  const RangeVar* name = altered_by(statement);
  const Oid table = name ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;
  if (is_to_note(table)) pg::as_owner([table] { note(pg::oid_value(table)); });
}

}  // namespace outbox::mirror
