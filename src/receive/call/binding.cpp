#include "receive/call/binding.hpp"

#include <algorithm>

#include "base/pg/amend_error.hpp"
#include "base/pg/text.hpp"
#include "receive/fetch/arguments.hpp"
#include "write/schema/catalog.hpp"

namespace outbox::consume {

extern "C" PGDLLEXPORT Datum outbox_decode(PG_FUNCTION_ARGS);

namespace {

constexpr int sqlstate_not_convertible = MAKE_SQLSTATE('O', 'X', '0', '0', '5');
constexpr int32 key_place = 4;
constexpr int32 headers_place = 6;

Datum parse_as(Oid type, Datum value) {
  const std::string_view bytes = pg::view_of(value);
  if (type == JSONBOID && schema::id_in(bytes) != 0) return DirectFunctionCall1(outbox_decode, value);
  const text* readable = pg::from_utf8(bytes.data(), static_cast<int>(bytes.size()));
  if (!readable)
    ereport(ERROR,
            (errcode(ERRCODE_CHARACTER_NOT_IN_REPERTOIRE), errmsg("it is not UTF-8 that this database can store")));
  return type == TEXTOID ? PointerGetDatum(readable)
                         : DirectFunctionCall1(jsonb_in, CStringGetDatum(text_to_cstring(readable)));
}

// A timeout or a lack of memory is no fault of the record. Detail and context would quote it.
pg::Value convert(const pg::Value& bytes, Oid type, const char* part) {
  pg::Value converted(type, 0, bytes.null);
  if (bytes.null) return converted;
  pg::amend_error([&] { converted.datum = parse_as(type, bytes.datum); },
                  [&](ErrorData& error) {
                    const int category = ERRCODE_TO_CATEGORY(error.sqlerrcode);
                    if (category != ERRCODE_DATA_EXCEPTION && category != ERRCODE_PROGRAM_LIMIT_EXCEEDED &&
                        error.sqlerrcode != ERRCODE_UNDEFINED_OBJECT)
                      return;
                    error.sqlerrcode = sqlstate_not_convertible;
                    error.message = psprintf("the %s cannot be converted to %s: %s", part,
                                             type == TEXTOID ? "text" : "jsonb", error.message);
                    error.detail = error.detail_log = error.context = nullptr;
                    if (!error.hint) error.hint = pstrdup("A function that declares it as bytea gets any bytes.");
                  });
  return converted;
}

}  // namespace

Binding::Binding(Oid function, const char* kind) {
  static pg::Statement select{"SELECT outbox._places_of_arguments($1, $2)"};
  const Datum places = select(pg::oid_value(function), kind)[0].datum(1, INT4ARRAYOID);
  if (!places) return;
  int count = 0;
  (void)get_func_signature(function, &types_, &count);
  ArrayType* array = DatumGetArrayTypeP(places);
  places_ = {reinterpret_cast<const int32*>(ARR_DATA_PTR(array)), static_cast<std::size_t>(count)};
}

bool Binding::takes_content() const {
  return std::ranges::any_of(places_, [](int32 place) { return place >= key_place && place <= headers_place; });
}

std::span<const pg::Value> Binding::bind(std::span<const pg::Value> record) const {
  if (places_.empty()) return record;
  auto* bound = static_cast<pg::Value*>(palloc(sizeof(pg::Value) * places_.size()));
  for (std::size_t i = 0; i < places_.size(); i++) {
    // The message id is no argument of a record.
    const pg::Value part = places_[i] > std::ssize(record) ? message_id_of(record) : record[places_[i] - 1];
    bound[i] = part.type == types_[i] ? part : convert(part, types_[i], places_[i] == key_place ? "key" : "payload");
  }
  return {bound, places_.size()};
}

}  // namespace outbox::consume
