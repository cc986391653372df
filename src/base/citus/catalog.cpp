// Asks Citus about nodes, tables and shards. Server code.
#include "base/citus/citus.hpp"

#include <string_view>

#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"

namespace outbox::citus {

namespace {

// These statements compare with operators, so the caller's search_path must not choose them.
template <class... Values>
pg::Result ask(pg::Statement& statement, const Values&... values) {
  const int guc_level = NewGUCNestLevel();
  (void)set_config_option("search_path", "pg_catalog, pg_temp", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
                          false);
  const pg::Result result = pg::as_owner([&] { return statement(values...); });
  AtEOXact_GUC(true, guc_level);
  return result;
}

}  // namespace

// Citus can only be loaded at the start of the server.
bool is_loaded() {
  static const bool is_loaded = GetConfigOption("citus.version", true, false) != nullptr;
  return is_loaded;
}

bool is_present() { return is_loaded() && OidIsValid(get_relname_relid("pg_dist_partition", PG_CATALOG_NAMESPACE)); }

bool is_coordinator() {
  static pg::Statement select{"SELECT FROM pg_dist_local_group WHERE groupid = 0"};
  return is_present() && ask(select).count > 0;
}

// Citus knows its own sessions by their names, too.
bool is_internal_session() {
  if (!is_present()) return false;
  const std::string_view name = application_name;
  return name.starts_with("citus_") && name.find(" gpid=") != std::string_view::npos;
}

bool is_distributed(Oid table) {
  static pg::Statement select{"SELECT FROM pg_dist_partition WHERE logicalrelid = $1"};
  return is_present() && ask(select, pg::oid_value(table)).count > 0;
}

bool is_replicated(Oid table) {
  static pg::Statement select{
      "SELECT FROM pg_dist_partition t JOIN pg_dist_shard s USING (logicalrelid) "
      "JOIN pg_dist_placement p USING (shardid) WHERE logicalrelid = $1 "
      "GROUP BY shardid, t.repmodel HAVING count(*) > 1 OR t.repmodel = 't'"};
  return is_present() && ask(select, pg::oid_value(table)).count > 0;
}

List* local_shards(Oid table) {
  static pg::Statement select{
      "SELECT format('%s.%I', c.relnamespace::regnamespace, n.parts[cardinality(n.parts)])::regclass "
      "FROM pg_dist_shard s JOIN pg_dist_placement p USING (shardid) JOIN pg_dist_local_group USING (groupid) "
      "JOIN pg_class c ON c.oid = s.logicalrelid, parse_ident(shard_name(c.oid, shardid)) n (parts) WHERE c.oid = $1"};
  List* shards = NIL;
  const pg::Result rows = ask(select, pg::oid_value(table));
  for (const pg::Row& row : rows) shards = lappend_oid(shards, row.oid(1));
  return shards;
}

// The numbers of shards begin at 102008. The view outbox._captures applies the same rule.
int64 shard_number(const char* name) {
  const char* last = strrchr(name, '_');
  const std::size_t digits = last ? strspn(last + 1, "0123456789") : 0;
  return digits >= 6 && last[digits + 1] == '\0' && is_present() ? strtoll(last + 1, nullptr, 10) : 0;
}

// Every statement that writes a captured shard asks this, so it is a look into the index.
Oid table_of_shard(int64 number) {
  constexpr AttrNumber logicalrelid = 1;
  constexpr AttrNumber shardid = 2;
  Relation catalog = table_open(get_relname_relid("pg_dist_shard", PG_CATALOG_NAMESPACE), AccessShareLock);
  ScanKeyData key;
  ScanKeyInit(&key, shardid, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(number));
  const Oid index = get_relname_relid("pg_dist_shard_shardid_index", PG_CATALOG_NAMESPACE);
  SysScanDesc scan = systable_beginscan(catalog, index, OidIsValid(index), nullptr, 1, &key);
  HeapTuple tuple = systable_getnext(scan);
  const pg::Row row{tuple, RelationGetDescr(catalog)};
  const Oid table = tuple ? row.oid(logicalrelid) : InvalidOid;
  systable_endscan(scan);
  table_close(catalog, AccessShareLock);
  return table;
}

void refuse_distributed(Oid table, const char* what, const char* hint) {
  if (!is_distributed(table)) return;
  ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                  errmsg("%s is not supported for the distributed table \"%s\"", what, get_rel_name(table)),
                  errdetail("Its rows are stored in the shards of Citus, and each node publishes only its own."),
                  errhint("%s", hint)));
}

void warn_that_sync_is_due() {
  static pg::Statement workers{"SELECT FROM pg_dist_node WHERE groupid <> 0"};
  static LocalTransactionId warned_in = InvalidLocalTransactionId;
  if (creating_extension || warned_in == pg::local_transaction_id() || !is_coordinator() || ask(workers).count == 0)
    return;
  warned_in = pg::local_transaction_id();
  ereport(WARNING, (errmsg("this change of outbox's settings has not reached the workers of Citus"),
                    errhint("When it is committed, run: SELECT * FROM outbox.sync_nodes();")));
}

}  // namespace outbox::citus
