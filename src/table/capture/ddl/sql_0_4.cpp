#include "table/capture/ddl/sql_0_4.hpp"

#include "table/capture/define/trigger_arguments.hpp"

namespace outbox::capture {

bool may_have_changed_rows(const Before& before, Relation table, const Definition& now, List* former_columns) {
  if (file_of(before.leaf) != before.file || !datumIsEqual(to_bytes(now), to_bytes(before.definition), false, -1))
    return true;
  TupleDesc columns = RelationGetDescr(table);
  for (int i = 0; i < columns->natts; i++) {
    const FormData_pg_attribute* column = TupleDescAttr(columns, i);
    const char* name = NameStr(column->attname);
    if (column->attisdropped) continue;
    if (i < before.columns->natts) {
      const FormData_pg_attribute* was = TupleDescAttr(before.columns, i);
      if (was->atttypid != column->atttypid || strcmp(NameStr(was->attname), name) != 0) return true;
    } else if (column->atthasdef || get_typtype(column->atttypid) == TYPTYPE_DOMAIN ||
               SPI_fnumber(before.columns, name) > 0 || is_listed(former_columns, name)) {
      return true;
    }
  }
  return false;
}

}  // namespace outbox::capture
