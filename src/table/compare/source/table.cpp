#include "table/compare/source/table.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/process/errand.hpp"
#include "managed/relay/json_weight.hpp"
#include "settings.hpp"
#include "table/capture/state.hpp"
#include "write/enqueue/message.hpp"
#include "write/schema/convert.hpp"

namespace outbox::compare {

namespace {

// Server code.
void refuse_script_for_events(const char* source) {
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("source \"%s\" needs outbox-source.sql to publish tables", source),
                  errdetail("It has outbox-events.sql, which only sends and consumes messages."),
                  errhint("Run outbox-source.sql there, and then outbox.capture() and outbox.allow_repair() for the "
                          "table.")));
}

// Server code.
void refuse_table(const char* source, const char* detail) {
  ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
                  errmsg("source \"%s\" gives an answer that outbox-source.sql would not give", source),
                  errdetail("%s", detail), errhint("Run outbox-source.sql there again.")));
}

// To encode a row takes many times its size in memory. One that is far too large to be published counts as failed.
std::optional<std::string_view> unless_excessive(std::optional<std::string_view> part) {
  const std::size_t most = std::size_t{4} * std::max(settings::max_message_bytes, 1'000'000);
  return part && part->size() <= most ? part : std::nullopt;
}

}  // namespace

TimestampTz require_held(const char* source, TimestampTz since) {
  return pg::call([=] {
    const pg::Value earlier(TIMESTAMPTZOID, TimestampTzGetDatum(since), since == 0);
    return capture::call_state("SELECT outbox._require_held($1, $2)", source, earlier)[0].int8(1);
  });
}

SourceTable::SourceTable(SourceSession& session, const std::string& table_name)
    : session_(session), held_since_(require_held(source())) {
  const relay::Answer script = session_.ask({"SELECT to_regproc('outbox._table_to_compare')::text", {}});
  if (!field_of(script, 0, 0)) pg::call([this] { refuse_script_for_events(source()); });
  const relay::Answer found = session_.ask({"SELECT * FROM outbox._table_to_compare($1)", {{table_name}}});
  relation_ = text_in(found, 0, 0);
  topic_ = text_in(found, 0, 3);
  const std::string name = text_in(found, 0, 2).substr(0, 1000);
  name_ = pg::call([&] {
    enqueue::check_topic(cstring_to_text(topic()));
    return schema::in_database_encoding(name.c_str());
  });
  call_of_agent_ =
      "SELECT * FROM " + text_in(found, 0, 1) + "($1::oid, $2::text, $3::jsonb, NULL::outbox._capture_mark)";
}

// A comparison begins here. A message that is still at the source would be fetched after the mark, and its key would be left out.
Published SourceTable::describe() {
  await_published(topic());
  const relay::Answer answer = ask("describe");
  Published published{text_in(answer, 0, 1), text_in(answer, 1, 0), text_in(answer, 0, 2) == "debezium"};
  if (published.topic != topic_ || PQntuples(answer.get()) > 2 + MaxHeapAttributeNumber ||
      relay::weight_of_json(text_in(answer, 1, 2)) > relay::heaviest_json)
    pg::call([this] { refuse_table(source(), "The table has another topic now, or its description is too large."); });
  origin_ = published.origin;
  require_own_topic();
  published.rows_since_ms = std::strtoll(text_in(answer, 1, 1).c_str(), nullptr, 10);
  published.description = mirror::Description::parse(text_in(answer, 1, 2));
  for (int row = 2; row < PQntuples(answer.get()); row++)
    published.columns.push_back({text_in(answer, row, 0), field_of(answer, row, 1).has_value()});
  return published;
}

// An operator may read any topic, so only an errand is checked. That has been ordered by the source.
void SourceTable::require_own_topic() const {
  pg::call([this] {
    if (process::Errand::current)
      capture::call_state("SELECT outbox._check_source_comparison($1, $2, $3)", source(), topic(),
                          schema::in_database_encoding(origin_.c_str()));
  });
}

// The last row of an answer has the place at which the next one begins.
void SourceTable::read_rows(Snapshot /*log*/, States& states, const Take& take) {
  session_.ask({"BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY", {}});
  constexpr int most_rows = 20'000;  // of outbox._rows_after()
  std::vector<KeyState> some;
  // The keys go to the disk of the relay. A source orders an errand only for a table below outbox.follow_max_size, in
  // which a row takes 32 bytes at least, and its key may be compressed.
  constexpr int64 smallest_row = 32;
  int64 bytes_left = process::Errand::current ? 4096 * int64{settings::follow_max_size} + 100'000'000 : INT64_MAX;
  for (relay::Answer answer = ask("rows"); PQntuples(answer.get()) > 0; answer = session_.receive()) {
    const int count = PQntuples(answer.get()) - 1;
    if (count > most_rows) pg::call([this] { refuse_table(source(), "It has too many rows."); });
    session_.send(request_for("rows", text_in(answer, count, 2)));
    some.resize(count);
    pg::call([&] {
      for (int row = 0; row < count; row++)
        states.in_scratch([&] {
          const std::string_view key = unless_excessive(field_of(answer, row, 0)).value_or("");
          bytes_left -= smallest_row + std::ssize(key);
          some[row] = states.state_of_row(key, unless_excessive(field_of(answer, row, 1)),
                                          unless_excessive(field_of(answer, row, 2)).value_or(""));
        });
      if (bytes_left < 0) refuse_table(source(), "The table is far larger than outbox.follow_max_size.");
    });
    take(some);
  }
  session_.ask({"ROLLBACK", {}});
}

void SourceTable::require_whole_log() {
  require_held(source(), held_since_);
  require_own_topic();  // Another source may have connected meanwhile.
}

}  // namespace outbox::compare
