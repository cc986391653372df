#include "send/deliver/name_database.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "write/config/foreign_server.hpp"
#include "write/config/server_options.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::deliver {

namespace {

using config::database_option;
using config::this_database;
using config::uses_wrapper;

void adopt(Relation catalog, HeapTuple server, bool names_database) {
  bool null;
  TupleDesc desc = RelationGetDescr(catalog);
  const Datum options = heap_getattr(server, Anum_pg_foreign_server_srvoptions, desc, &null);
  auto* database = reinterpret_cast<Node*>(makeString(pstrdup(this_database())));
  DefElem* change =
      makeDefElemExtended(nullptr, pstrdup(database_option), database, names_database ? DEFELEM_SET : DEFELEM_ADD, -1);
  Datum values[Natts_pg_foreign_server] = {};
  bool nulls[Natts_pg_foreign_server] = {};
  bool changed[Natts_pg_foreign_server] = {};
  values[Anum_pg_foreign_server_srvoptions - 1] =
      transformGenericOptions(ForeignServerRelationId, null ? 0 : options, list_make1(change), InvalidOid);
  changed[Anum_pg_foreign_server_srvoptions - 1] = true;
  CatalogTupleUpdate(catalog, &server->t_self, heap_modify_tuple(server, desc, values, nulls, changed));
}

// Somebody has changed or locked it in a transaction that is still open.
bool is_locked(HeapTuple server) { return (server->t_data->t_infomask & HEAP_XMAX_INVALID) == 0; }

// `wanted`: whether a server that names this database (nullptr: none) is to be changed.
template <class F>
void adopt_if(F&& wanted) {
  Relation catalog = table_open(ForeignServerRelationId, RowExclusiveLock);
  SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, nullptr, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    ForeignServer* server = GetForeignServer(reinterpret_cast<Form_pg_foreign_server>(GETSTRUCT(tuple))->oid);
    if (!uses_wrapper(server, "outbox_kafka") && !uses_wrapper(server, "outbox_webhook")) continue;
    const char* database = pg::option_value(server->options, database_option);
    if (wanted(tuple, database)) adopt(catalog, tuple, database != nullptr);
  }
  systable_endscan(scan);
  table_close(catalog, RowExclusiveLock);
}

Datum this_database_sql(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  return CStringGetTextDatum(this_database());
}

Datum adopt_servers(PG_FUNCTION_ARGS) {
  (void)fcinfo;
  adopt_if([](HeapTuple, const char* database) { return !database || strcmp(database, this_database()) != 0; });
  enqueue::wake_at_commit();
  PG_RETURN_VOID();
}

}  // namespace

void name_database() {
  // An ALTER SERVER in another session waits for us, and does not fail: it looks the server up under this lock.
  if (!ConditionalLockRelationOid(ForeignServerRelationId, ShareRowExclusiveLock)) return;
  adopt_if([](HeapTuple server, const char* database) { return !database && !is_locked(server); });
}

}  // namespace outbox::deliver

OUTBOX_SERVER_FUNCTION(outbox_adopt_servers, outbox::deliver::adopt_servers);
OUTBOX_SERVER_FUNCTION(outbox_this_database, outbox::deliver::this_database_sql);
