#include "table/mirror/target.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "table/mirror/plain_values.hpp"

namespace outbox::mirror {

namespace {

// Server code.
std::span<Datum> elements_of(const pg::Row& row, int column) {
  if (row.is_null(column)) return {};
  ArrayType* array = DatumGetArrayTypeP(row.datum(column, ANYARRAYOID));
  int16 length = 0;
  bool by_value = false;
  char alignment = 0;
  get_typlenbyvalalign(ARR_ELEMTYPE(array), &length, &by_value, &alignment);
  Datum* elements = nullptr;
  int count = 0;
  deconstruct_array(array, ARR_ELEMTYPE(array), length, by_value, alignment, &elements, nullptr, &count);
  return {elements, elements + count};
}

// Server code.
Relation lock_table(const char* subscription, LOCKMODE mode) {
  static pg::Statement select{"SELECT m.target FROM outbox._mirror m WHERE m.name OPERATOR(pg_catalog.=) $1"};
  const pg::Result rows = select(subscription);
  Relation table = rows.count > 0 ? try_table_open(rows[0].oid(1), mode) : nullptr;
  if (!table)
    ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("the table of mirror \"%s\" was dropped", subscription),
                    errhint("Call outbox.mirror() for a new table of that name, or outbox.unsubscribe(%s).",
                            quote_literal_cstr(subscription))));
  return table;
}

// Server code. Whether the index is unique on just these columns, and compares them as their own collations do.
// RelationGetIndexPredicate() would run the immutable functions of a predicate, here with the rights of the extension's owner.
bool is_index_of_key(Relation index, TupleDesc table, std::span<const int> wanted) {
  const FormData_pg_index* form = index->rd_index;
  if (!form->indisunique || !form->indisvalid || index->rd_rel->relam != BTREE_AM_OID ||
      form->indnkeyatts != std::ssize(wanted) || !heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, nullptr))
    return false;
  const std::span<const int16> numbers(form->indkey.values, wanted.size());
  return std::ranges::all_of(wanted, [&](int column) {
    const auto found = std::ranges::find(numbers, column + 1);
    return found != numbers.end() &&
           index->rd_indcollation[found - numbers.begin()] == TupleDescAttr(table, column)->attcollation;
  });
}

// Server code. ISO, with the order of day and month that a new session of this database has. `of_database` may be nullptr. As in
// check_datestyle(), the style German means DMY unless an order is named.
const char* iso_date_style(const char* of_database) {
  const char* given = of_database ? of_database : "";
  for (const char* style : {given, GetConfigOptionResetString("DateStyle")}) {
    const std::string_view words = asc_tolower(style, strlen(style));
    const auto has = [words](const char* word) { return words.find(word) != std::string_view::npos; };
    if (has("ymd")) return "ISO, YMD";
    if (has("mdy") || has("us") || has("noneuro")) return "ISO, MDY";
    if (has("dmy") || has("euro") || has("german")) return "ISO, DMY";
  }
  return "ISO, MDY";
}

}  // namespace

Datum Column::read(const char* utf8, std::size_t size) {
  if (const auto value = read_plain_value(input.fn_oid, attribute->atttypmod, {utf8, size})) return *value;
  char* text = utf8 ? pg_any_to_server(utf8, static_cast<int>(size), PG_UTF8) : nullptr;
  return InputFunctionCall(&input, text, input_parameter, attribute->atttypmod);
}

const char* Column::write(Datum value) const {
  if (output == F_NUMERIC_OUT) value = DirectFunctionCall1(numeric_trim_scale, value);
  if (is_citext) value = DirectFunctionCall1Coll(lower, DEFAULT_COLLATION_OID, value);
  return pg::in_utf8(OidOutputFunctionCall(output, value));
}

Target::Target(const char* subscription, LOCKMODE mode) : subscription(subscription) {
  static pg::Statement open{"SELECT * FROM outbox._open_mirror($1, $2)"};
  enum : int { key_at = 1, version_at, former_names_at, former_columns_at, replica_at, dead_at, conflicts_at };
  enum : int { due_at = conflicts_at + 1, partitions_at, date_style_at, rows_since_at, own_columns_at };
  Relation table = pg::call([=] { return lock_table(subscription, mode); });
  read_columns(table);
  const pg::Row row = pg::call([&] { return open(subscription, has_triggers)[0]; });
  as_replica = row.boolean(replica_at);
  has_dead = row.boolean(dead_at);
  has_conflicts = row.boolean(conflicts_at);
  has_due = row.boolean(due_at);
  partitions = row.int4(partitions_at);
  date_style = pg::call([&row] { return iso_date_style(row.text(date_style_at)); });
  if (!row.is_null(rows_since_at)) rows_since_ms = row.int8(rows_since_at);
  const std::span<Datum> former_names = pg::call([&row] { return elements_of(row, former_names_at); });
  const std::span<Datum> former_columns = pg::call([&row] { return elements_of(row, former_columns_at); });
  for (std::size_t i = 0; i < former_names.size(); i++)
    by_field_.emplace(pg::call([&] { return pg::in_utf8(TextDatumGetCString(former_names[i])); }),
                      DatumGetInt16(former_columns[i]) - 1);
  for (const Datum number : pg::call([&row] { return elements_of(row, own_columns_at); }))
    leave_alone(DatumGetInt16(number) - 1);
  read_description(row);

  std::vector<int> wanted;
  for (const Datum number : pg::call([&row] { return elements_of(row, key_at); }))
    wanted.push_back(DatumGetInt16(number) - 1);
  if (!wanted.empty()) find_key(table, wanted);
  if (!row.is_null(version_at)) find_version(row.int4(version_at) - 1);
  pg::call([table] { table_close(table, NoLock); });
}

void Target::leave_alone(int column) {
  std::erase_if(by_field_, [column](const auto& field) { return field.second == column; });
  columns[column].field.clear();
}

void Target::read_description(const pg::Row& opened) {
  enum : int { description_at = 13, excluded_at, rows_until_at };
  if (opened.is_null(description_at)) return;
  description = Description::parse(pg::call([&opened] { return pg::in_utf8(opened.text(description_at)); }));
  skips_equal |= description.is_rewriting;
  if (!opened.is_null(rows_until_at)) rows_until_ms = opened.int8(rows_until_at);
  for (const Datum field : pg::call([&opened] { return elements_of(opened, excluded_at); }))
    excluded_fields.emplace_back(pg::call([field] { return pg::in_utf8(TextDatumGetCString(field)); }));
  for (const Description::Column& described : description.columns) {
    const int column = column_of(described.name);
    if (column < 0) continue;
    columns[column].is_described = true;
    if (described.absent)
      columns[column].absent = &absent_values_.emplace_back(*described.absent, deepest_value).root();
    for (const std::string& former : described.former) by_field_.emplace(former, column);
  }
}

void Target::read_columns(Relation table) {
  pg::call([this, table] {
    name = quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), RelationGetRelationName(table));
    desc = CreateTupleDescCopyConstr(RelationGetDescr(table));
    if (table->rd_rel->relkind == RELKIND_RELATION) pages = RelationGetNumberOfBlocks(table);
  });
  oid = RelationGetRelid(table);
  row_type = table->rd_rel->reltype;
  owner = table->rd_rel->relowner;
  is_partitioned = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE;
  has_triggers = is_partitioned || table->rd_rel->relhastriggers || table->rd_rel->relhasrules;
  // A capture of the table would pass on an UPDATE that changes nothing, and it may come back.
  skips_equal = has_triggers;
  columns.resize(desc->natts);
  for (int i = 0; i < desc->natts; i++) {
    Column& column = columns[i];
    column.attribute = TupleDescAttr(desc, i);
    if (column.attribute->attisdropped) continue;
    column.field = pg::call([&column] { return pg::in_utf8(column.name()); });
    column.shape = Shape::of(column.attribute->atttypid, column.attribute->atttypmod);
    by_field_.emplace(column.field, i);
    pg::call([&column] {
      Oid input = InvalidOid;
      getTypeInputInfo(column.attribute->atttypid, &input, &column.input_parameter);
      // timestamp_in() would ignore an offset. Values are read in UTC, where the two types hold the same number.
      if (input == F_TIMESTAMP_IN) column.shape.ignores_zone = false;
      fmgr_info(input == F_TIMESTAMP_IN ? F_TIMESTAMPTZ_IN : input, &column.input);
      const Oid collation = column.attribute->attcollation;
      const Oid base = getBaseType(column.attribute->atttypid);
      if (base == TEXTOID || base == VARCHAROID || base == BPCHAROID)
        column.is_deterministic = get_collation_isdeterministic(collation);
      bool is_varlena = false;
      getTypeOutputInfo(column.attribute->atttypid, &column.output, &is_varlena);
      column.is_citext = column.output >= FirstNormalObjectId && strcmp(get_func_name(column.output), "citextout") == 0;
    });
  }
}

// The key keeps the order of `wanted`, since the text by which dead records are found must not depend on the index.
void Target::find_key(Relation table, std::span<const int> wanted) {
  key.resize(wanted.size());
  pg::call([&] {
    List* indexes = RelationGetIndexList(table);
    for (int i = 0; i < list_length(indexes); i++) {
      Relation index = index_open(list_nth_oid(indexes, i), AccessShareLock);
      const bool fits = is_index_of_key(index, desc, wanted);
      for (std::size_t place = 0; fits && place < wanted.size(); place++) {
        const int column = index->rd_index->indkey.values[place] - 1;
        const Oid family = index->rd_opfamily[place];
        const Oid type = index->rd_opcintype[place];
        Ordered& part = key[std::ranges::find(wanted, column) - wanted.begin()];
        part = {column, index->rd_indcollation[place], get_opfamily_member(family, type, type, BTEqualStrategyNumber)};
        fmgr_info(get_opfamily_proc(family, type, type, BTORDER_PROC), &part.function);
        columns[column].is_key = true;
      }
      index_close(index, NoLock);
      key_index = list_nth_oid(indexes, i);
      if (fits) return;
    }
    ereport(ERROR, (errcode(ERRCODE_INVALID_COLUMN_REFERENCE), errmsg("the key of table %s has no unique index", name),
                    errdetail("A mirror finds its rows by a unique index on just these columns, which is not partial."),
                    errhint("Create that index, or call outbox.mirror() with another key.")));
  });
}

void Target::find_version(int column) {
  const FormData_pg_attribute* attribute = columns[column].attribute;
  version = pg::call([&] {
    const TypeCacheEntry* type = lookup_type_cache(attribute->atttypid, TYPECACHE_LT_OPR | TYPECACHE_CMP_PROC);
    if (!OidIsValid(type->lt_opr) || !OidIsValid(type->cmp_proc) || !columns[column].is_writable())
      ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                      errmsg("column \"%s\" of table %s cannot hold versions", columns[column].name(), name),
                      errdetail("It is generated, or its type has no order."),
                      errhint("Take a number or a time that grows with each change of a row.")));
    Ordered ordered{column, attribute->attcollation, type->lt_opr};
    fmgr_info(type->cmp_proc, &ordered.function);
    return ordered;
  });
}

int Target::column_of(std::string_view field) const {
  const auto found = by_field_.find(field);
  return found == by_field_.end() ? -1 : found->second;
}

}  // namespace outbox::mirror
