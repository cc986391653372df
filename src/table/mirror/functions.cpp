// The ways into a mirror: from the consumer process, and from our own SQL. C++ code.
#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "table/mirror/failure.hpp"
#include "table/mirror/mirror.hpp"

namespace outbox::mirror {

namespace {

const char* subscription_of(FunctionCallInfo fcinfo) {
  return pg::call([fcinfo] { return text_to_cstring(PG_GETARG_TEXT_PP(0)); });
}

Datum check_mirror(PG_FUNCTION_ARGS) {
  const Target target(subscription_of(fcinfo));
  PG_RETURN_VOID();
}

Datum write_dead_record(PG_FUNCTION_ARGS) {
  const consume::Handler handler = pg::call([fcinfo] { return consume::Handler(PG_GETARG_DATUM(1)); });
  Mirror(subscription_of(fcinfo), handler, {}, Mirror::For::resend).resend({UUIDOID, PG_GETARG_DATUM(2)});
  PG_RETURN_VOID();
}

Datum literal_of(PG_FUNCTION_ARGS) try {
  const json::Document value(pg::call([fcinfo] { return pg::in_utf8(text_to_cstring(PG_GETARG_TEXT_PP(0))); }),
                             deepest_value);
  std::string literal;
  append_literal({&value.root()}, Shape::of(PG_GETARG_OID(1), -1), {Writer::outbox}, literal);
  return pg::call([&literal] {
    return CStringGetTextDatum(pg_any_to_server(literal.c_str(), static_cast<int>(literal.size()), PG_UTF8));
  });
} catch (const Misfit& misfit) {
  pg::call([&misfit] { raise_misfit(misfit); });
  pg_unreachable();
}

}  // namespace

void define_table_writer() {
  consume::open_table_writer = [](const char* subscription, const consume::Handler& handler,
                                  Mirror::Limits limits) -> std::unique_ptr<consume::TableWriter> {
    return std::make_unique<Mirror>(subscription, handler, limits, Mirror::For::batch);
  };
}

}  // namespace outbox::mirror

OUTBOX_FUNCTION(outbox_check_mirror, outbox::mirror::check_mirror);
OUTBOX_FUNCTION(outbox_write_dead_record, outbox::mirror::write_dead_record);
OUTBOX_FUNCTION(outbox_literal_of, outbox::mirror::literal_of);
