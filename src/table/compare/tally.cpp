#include "table/compare/tally.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/text.hpp"
#include "receive/fetch/arguments.hpp"
#include "table/capture/define/trigger_arguments.hpp"
#include "write/schema/convert.hpp"

namespace outbox::compare {

namespace {

// As text if it is some, or has a schema; else as a bytea is shown.
char* shown_key(std::string_view key) {
  const std::string_view utf8 = schema::try_decode(key).value_or(key);
  const text* shown = pg::from_utf8(utf8.data(), static_cast<int>(utf8.size()));
  return shown ? text_to_cstring(shown) : OidOutputFunctionCall(F_BYTEAOUT, consume::bytea_of(key).datum);
}

}  // namespace

void Tally::add(Difference::Kind kind, std::string_view key) {
  const auto of_kind = static_cast<int>(kind);
  MemoryContext before = MemoryContextSwitchTo(memory_);
  if (wants_key(kind)) keys_[of_kind] = lappend(keys_[of_kind], shown_key(key));
  MemoryContextSwitchTo(before);
  counts_[of_kind]++;
}

Datum Tally::result(FunctionCallInfo fcinfo, int64 rows) const {
  Datum values[1 + 2 * kinds] = {Int64GetDatum(rows)};
  for (int i = 0; i < kinds; i++) {
    values[1 + i] = Int64GetDatum(counts_[i]);
    values[1 + kinds + i] = capture::text_array(keys_[i]);
  }
  bool nulls[lengthof(values)] = {};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

}  // namespace outbox::compare
