#include "table/mirror/statement.hpp"

#include "base/pg/error.hpp"
#include "table/mirror/plans.hpp"

namespace outbox::mirror {

namespace {

constexpr const char* changes_in_sql = " pg_catalog.unnest($1) n ";

std::string quoted_name(const Column& column) {
  return pg::call([&column] { return quote_identifier(column.name()); });
}

void add_to(std::string& list, std::string_view separator, std::string_view item) {
  list.append(list.empty() ? "" : separator).append(item);
}

std::string comparison(const Target& target, const char* left, const Ordered& ordered, const char* right) {
  const Column& column = target.columns[ordered.column];
  return pg::call([&] {
    const char* name = quote_identifier(column.name());
    const Oid type = column.attribute->atttypid;
    StringInfo sql = makeStringInfo();
    generate_operator_clause(sql, psprintf("%s.%s", left, name), type, ordered.sql_operator,
                             psprintf("%s.%s", right, name), type);
    return sql->data;
  });
}

}  // namespace

Statements::Statements(const Target& target, std::span<const Change* const> changes)
    : target_(target),
      given_(changes[0]->given),
      table_(std::string(target.is_partitioned ? "" : "ONLY ") + target.name + " t "),
      rows_(pg::call([&] {
        return pg::array(changes,
                         [&target](const Change* change) {
                           return pg::Value(target.row_type, HeapTupleGetDatum(heap_form_tuple(
                                                                 target.desc, change->values, change->nulls)));
                         })
            .datum;
      })) {}

uint64 Statements::run(const std::string& sql) const {
  return pg::call([&] {
    Datum rows = rows_;
    SPI_connect();
    SPIPlanPtr plan = (target_.keeps_plans ? kept_plan : new_plan)(sql.c_str(), get_array_type(target_.row_type));
    if (SPI_execute_plan(plan, &rows, nullptr, false, 0) < 0) elog(ERROR, "cannot run \"%s\"", sql.c_str());
    const uint64 count = SPI_processed;
    SPI_finish();
    return count;
  });
}

std::string Statements::same_key() const {
  std::string sql;
  for (const Ordered& part : target_.key) add_to(sql, " AND ", comparison(target_, "t", part, "n"));
  return sql;
}

std::string Statements::not_older() const {
  return target_.version ? " AND (" + comparison(target_, "n", *target_.version, "t") + ") IS NOT TRUE" : "";
}

bool Statements::have_rows() const {
  return run(std::string("SELECT FROM") + changes_in_sql + "WHERE NOT EXISTS (SELECT FROM " + table_ + "WHERE " +
             same_key() + ")") == 0;
}

void Statements::remove() const { run("DELETE FROM " + table_ + "USING" + changes_in_sql + "WHERE " + same_key()); }

// The key is set too, since equal keys may be written differently, as with citext. A row that has nothing else is set only in that case.
uint64 Statements::update(bool skips_equal) {
  std::string assignments;
  std::string before;
  std::string after;
  bool has_data = false;
  for (std::size_t i = 0; i < given_.size(); i++) {
    const Column& column = target_.columns[i];
    if (!given_[i] || !column.is_writable() || column.is_fixed()) continue;
    const std::string name = quoted_name(column);
    add_to(assignments, ", ", name);
    assignments.append(" = n.").append(name);
    add_to(before, ", ", "t." + name);
    add_to(after, ", ", "n." + name);
    has_data |= !column.is_key;
  }
  if (assignments.empty()) return 0;
  const std::string differs = " AND pg_catalog.record_image_ne(ROW(" + before + "), ROW(" + after + "))";
  skips_equal |= !has_data;
  const uint64 count = run("UPDATE " + table_ + "SET " + assignments + " FROM" + changes_in_sql + "WHERE " +
                           same_key() + not_older() + (skips_equal ? differs : ""));
  are_new_ = count == 0 && !skips_equal && !target_.version;
  return count;
}

void Statements::insert() const {
  std::string names;
  for (std::size_t i = 0; i < given_.size(); i++)
    if (given_[i] && target_.columns[i].is_writable()) add_to(names, ", ", quoted_name(target_.columns[i]));
  std::string sql = std::string("INSERT INTO ") + target_.name +
                    (names.empty() ? "" : " (" + names + ") OVERRIDING SYSTEM VALUE") + " SELECT " + names + " FROM" +
                    changes_in_sql;
  if (!target_.appends() && !are_new_) sql += "WHERE NOT EXISTS (SELECT FROM " + table_ + "WHERE " + same_key() + ")";
  run(sql);
}

void Statements::reinsert_for_identity() const {
  std::string differs;
  for (std::size_t i = 0; i < given_.size(); i++) {
    const Column& column = target_.columns[i];
    if (given_[i] && column.is_fixed() && !column.is_key)
      add_to(differs, " OR ", "t." + quoted_name(column) + " OPERATOR(pg_catalog.<>) n." + quoted_name(column));
  }
  if (!differs.empty()) reinsert(differs);
}

// The count makes the DELETE end before the first row is inserted.
void Statements::reinsert(const std::string& condition) const {
  std::string names;
  std::string values;
  for (std::size_t i = 0; i < given_.size(); i++) {
    if (!target_.columns[i].is_writable()) continue;
    const std::string name = quoted_name(target_.columns[i]);
    add_to(names, ", ", name);
    add_to(values, ", ", (given_[i] ? "n." : "t.") + name);
  }
  run("WITH gone AS (DELETE FROM " + table_ + "USING" + changes_in_sql + "WHERE " + same_key() + not_older() +
      " AND (" + condition + ") RETURNING " + values + ") INSERT INTO " + target_.name + " (" + names +
      ") OVERRIDING SYSTEM VALUE SELECT * FROM gone " + "WHERE (SELECT pg_catalog.count(*) FROM gone) IS NOT NULL");
}

}  // namespace outbox::mirror
