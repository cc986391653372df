#include "table/compare/digest.hpp"

#include <algorithm>
#include <functional>
#include <map>
#include <utility>

#include "format/json/json.hpp"

namespace outbox::compare {

namespace {

// Splits an object into the texts of its members. It looks no deeper than it must to find where they end.
class Members {
 public:
  explicit Members(std::string_view json) : rest_(json), is_well_formed_(take('{')) {
    has_more_ = is_well_formed_ && !take('}');
  }

  bool next(std::string_view& name, std::string_view& value) {
    if (!has_more_) return false;
    name = take_value();
    value = take(':') ? take_value() : std::string_view();
    has_more_ = take(',');
    is_well_formed_ = name.starts_with('"') && !value.empty() && (has_more_ || take('}'));
    has_more_ = has_more_ && is_well_formed_;
    return is_well_formed_;
  }
  [[nodiscard]] bool is_well_formed() const { return is_well_formed_; }

 private:
  static bool is_space(char c) { return c == ' ' || c == '\n' || c == '\r' || c == '\t'; }

  bool take(char c) {
    while (!rest_.empty() && is_space(rest_.front())) rest_.remove_prefix(1);
    if (!rest_.starts_with(c)) return false;
    rest_.remove_prefix(1);
    return true;
  }

  // Of the quote that ends the string which begins at `at`, or else beyond the text.
  [[nodiscard]] std::size_t end_of_string(std::size_t at) const {
    while ((at = rest_.find('"', at + 1)) != std::string_view::npos) {
      const std::size_t backslashes = at - 1 - rest_.find_last_not_of('\\', at - 1);
      if (backslashes % 2 == 0) return at;
    }
    return rest_.size();
  }

  std::string_view take_value() {
    while (!rest_.empty() && is_space(rest_.front())) rest_.remove_prefix(1);
    std::size_t at = 0;
    for (std::size_t depth = 0; at < rest_.size(); at++) {
      const char c = rest_[at];
      if (depth == 0 && (c == ',' || c == ':' || c == '}' || c == ']' || is_space(c))) break;
      if (c == '"') at = end_of_string(at);
      if (c == '{' || c == '[') depth++;
      if (c == '}' || c == ']') depth--;
    }
    const std::string_view value = rest_.substr(0, at);
    rest_.remove_prefix(value.size());
    return value;
  }

  std::string_view rest_;
  bool is_well_formed_;
  bool has_more_ = false;
};

// 1.50 equals 1.5, and 1.0 equals 1.
std::string_view without_trailing_zeros(std::string_view value) {
  if (!value.ends_with('0') || value.find('.') == std::string_view::npos ||
      value.find_first_of("eE") != std::string_view::npos)
    return value;
  value.remove_suffix(value.size() - value.find_last_not_of('0') - 1);
  if (value.ends_with('.')) value.remove_suffix(1);
  return value;
}

// The sum of the fields must change when two of them swap their values.
std::uint64_t hash_of_field(std::size_t column, std::string_view value) {
  const std::uint64_t both[] = {column, std::hash<std::string_view>()(without_trailing_zeros(value))};
  return std::hash<std::string_view>()({reinterpret_cast<const char*>(both), sizeof both});
}

}  // namespace

std::optional<std::uint64_t> Digest::of(std::string_view json, std::string_view json_nulls) const {
  Members members(json);
  std::uint64_t sum = 0;
  std::size_t column = 0;
  for (std::string_view name, value; members.next(name, value); column++) {
    // Fields mostly come in the order of the columns.
    if (column >= columns_.size() || columns_[column].name != name)
      column = static_cast<std::size_t>(std::ranges::find(columns_, name, &Column::name) - columns_.begin());
    if (column == columns_.size()) continue;
    if (value == "null" && json_nulls.find(name) != std::string_view::npos) value = "JSON's null";
    if (value != "null" || columns_[column].has_default) sum += hash_of_field(column, value);
  }
  return members.is_well_formed() ? std::optional(sum) : std::nullopt;
}

OlderRows::OlderRows(const mirror::Description& description) {
  const auto quote = [](std::string& name) { json::append_quoted(std::exchange(name, {}), name); };
  if (std::ranges::any_of(description.columns, [](const auto& one) { return one.absent || !one.former.empty(); }))
    columns_ = description.columns;
  for (mirror::Description::Column& column : columns_) {
    quote(column.name);
    std::ranges::for_each(column.former, quote);
  }
}

std::optional<OlderRows::Row> OlderRows::of_today(std::string_view json, std::string_view json_nulls) const {
  if (columns_.empty()) return std::nullopt;
  std::map<std::string_view, std::string_view> fields;
  Members members(json);
  for (std::string_view name, value; members.next(name, value);) fields[name] = value;
  Row row;
  bool is_older = false;
  for (const mirror::Description::Column& column : columns_) {
    auto field = fields.find(column.name);
    is_older |= field == fields.end();
    for (auto name = column.former.rbegin(); field == fields.end() && name != column.former.rend(); ++name)
      field = fields.find(*name);
    const bool is_absent = field == fields.end();
    row.json.append(row.json.empty() ? "{" : ",").append(column.name).append(":");
    is_absent ? row.json.append(column.absent.value_or("null")) : row.json.append(field->second);
    if (is_absent ? column.absent == "null" : json_nulls.find(field->first) != std::string_view::npos)
      row.json_nulls += column.name;
  }
  row.json += '}';
  return is_older && members.is_well_formed() ? std::optional(std::move(row)) : std::nullopt;
}

std::optional<std::string_view> member_of(std::string_view json, std::string_view name) {
  Members members(json);
  for (std::string_view found, value; members.next(found, value);)
    if (found == name) return value;
  return std::nullopt;
}

}  // namespace outbox::compare
