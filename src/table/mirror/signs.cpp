#include "table/mirror/signs.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "write/schema/catalog.hpp"

namespace outbox::mirror {

namespace {

// Any producer can write the header, and its text is shown in alerts.
bool is_origin(std::string_view text) {
  return !text.empty() && text.size() <= 32 && text.find_first_not_of("0123456789abcdef") == std::string_view::npos;
}

// Server code.
template <class Names>
pg::Value names_in_sql(const Names& names) {
  if (names.empty()) return {TEXTARRAYOID, PointerGetDatum(construct_empty_array(TEXTOID))};
  return pg::array(names, [](const std::string& name) { return schema::in_database_encoding(name.c_str()); });
}

void note_cause(const Target& target, const char* cause, const char* subject = nullptr) {
  static pg::Statement note{"SELECT outbox._mirror_differs($1, $2, $3)"};
  pg::call([&] { note(target.subscription, cause, subject); });
}

}  // namespace

// Other producers may choose partitions in any way.
bool is_in_former_partition(const Input& input, int partitions) {
  if (input.is_obsolete || !input.key || !input.has_id || !is_of_capture(input.op) || partitions <= 1) return false;
  return input.partition != kafka::partition_of(input.partitioner, input.key, partitions).value_or(input.partition);
}

void ask_for_fields(std::span<Input> inputs) {
  Input* newest = nullptr;
  for (Input& input : inputs)
    if (input.payload && input.op != "delete" && (!newest || input.time_ms >= newest->time_ms)) newest = &input;
  if (newest) newest->tells_fields = true;
}

void note_signs(const Target& target, std::span<const Input> applied, const ChangeReader& reader) {
  static pg::Statement note{"SELECT outbox._note_origins($1, $2), outbox._note_fields($1, $3, $4)"};
  constexpr std::size_t most_origins = 100;
  std::vector<std::string> origins;
  for (const Input& input : applied)
    if (!input.is_obsolete && origins.size() < most_origins && std::ranges::count(origins, input.origin) == 0 &&
        is_origin(input.origin))
      origins.emplace_back(input.origin);
  if (!origins.empty() || !reader.fields.empty())
    pg::call([&] { note(target.subscription, names_in_sql(origins), names_in_sql(reader.fields), reader.fields_ms); });
  if (target.appends() || target.partitions <= 1) return;
  if (std::ranges::any_of(applied, &Input::has_former_key)) note_cause(target, "keys_rewritten");
  if (std::ranges::any_of(applied, [&](const Input& one) { return is_in_former_partition(one, target.partitions); }))
    note_cause(target, "partitions_added", std::to_string(target.partitions).c_str());
}

void note_rounding(const Target& target, const ChangeReader& reader) {
  for (const int column : reader.rounded) note_cause(target, "rounded", target.columns[column].name());
}

void note_losses(const Target& target, const ChangeReader& reader) {
  static pg::Statement note{"SELECT outbox._note_left_out($1, $2)"};
  if (!reader.left_out.empty()) pg::call([&] { note(target.subscription, names_in_sql(reader.left_out)); });
  note_rounding(target, reader);
}

}  // namespace outbox::mirror
