// Gets the JSON of a row, and hands on a number that is the same for the same values. No server header.
//
// A record may be older than a migration, so bytes cannot be compared: the order of fields does not count, an absent field equals null,
// and a field that is no published column is ignored. A null counts only where a copy would get something else for an absent field: in a
// column that has a default, and as the value of a JSON column.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "table/mirror/description.hpp"

namespace outbox::compare {

class Digest {
 public:
  struct Column {
    std::string name;  // as JSON writes it, with its quotes
    bool has_default = false;
  };
  explicit Digest(std::vector<Column> published) : columns_(std::move(published)) {}

  // nullopt: the text is no JSON object. `json_nulls` is the header outbox-json-nulls.
  [[nodiscard]] std::optional<std::uint64_t> of(std::string_view json, std::string_view json_nulls = {}) const;

 private:
  std::vector<Column> columns_;
};

// Reads the row of an older record as a row of today, with the present names and with the values of later columns.
class OlderRows {
 public:
  struct Row {
    std::string json;
    std::string json_nulls;  // only good for Digest::of()
  };
  explicit OlderRows(const mirror::Description& description);

  // nullopt if the row stays as it is.
  [[nodiscard]] std::optional<Row> of_today(std::string_view json, std::string_view json_nulls) const;

 private:
  std::vector<mirror::Description::Column> columns_;  // with quoted names; none if no row would change
};

// The text of a member of a JSON object. `name` has its quotes.
std::optional<std::string_view> member_of(std::string_view json, std::string_view name);

}  // namespace outbox::compare
