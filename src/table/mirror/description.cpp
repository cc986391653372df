#include "table/mirror/description.hpp"

#include <charconv>

#include "format/json/json.hpp"

namespace outbox::mirror {

namespace {

const json::Value* member_of_kind(const json::Value& object, std::string_view name, json::Json kind) {
  const json::Value* found = object.kind == json::Json::object ? object.member(name) : nullptr;
  return found && found->kind == kind ? found : nullptr;
}

Description::Column parse_column(const json::Value& object) {
  Description::Column column;
  if (const json::Value* name = member_of_kind(object, "name", json::Json::string)) column.name = name->text;
  if (const json::Value* absent = member_of_kind(object, "absent", json::Json::string)) column.absent = absent->text;
  if (const json::Value* names = member_of_kind(object, "former", json::Json::array))
    for (const json::Value* name = names->first(); name != names->next(); name = name->next())
      column.former.emplace_back(name->text);
  return column;
}

}  // namespace

Description Description::parse(std::string_view json) {
  constexpr int deepest = 100;
  Description description;
  if (json.empty()) return description;
  const json::Document document(json, deepest);
  if (const json::Value* time = member_of_kind(document.root(), "as_of", json::Json::number))
    std::from_chars(time->text.begin(), time->text.end(), description.as_of_ms);
  if (const json::Value* flag = member_of_kind(document.root(), "rewriting", json::Json::boolean))
    description.is_rewriting = flag->text == "true";
  if (const json::Value* columns = member_of_kind(document.root(), "columns", json::Json::array))
    for (const json::Value* column = columns->first(); column != columns->next(); column = column->next())
      description.columns.push_back(parse_column(*column));
  return description;
}

}  // namespace outbox::mirror
