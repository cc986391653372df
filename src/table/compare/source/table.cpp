#include "table/compare/source/table.hpp"

#include "base/pg/error.hpp"
#include "table/capture/state.hpp"
#include "write/enqueue/message.hpp"
#include "write/schema/convert.hpp"

namespace outbox::compare {

namespace {

// Server code.
void refuse_older_script(const char* source) {
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("source \"%s\" has a script that is older than version 0.5", source),
                  errdetail("It cannot show the rows of a table to its relay."),
                  errhint("Run the present outbox-source.sql there, and then outbox.allow_repair() for the table.")));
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
  if (!field_of(session_.ask({"SELECT to_regproc('outbox._table_to_compare')::text", {}}), 0, 0))
    pg::call([this] { refuse_older_script(source()); });
  const relay::Answer found = session_.ask({"SELECT * FROM outbox._table_to_compare($1)", {{table_name}}});
  relation_ = text_in(found, 0, 0);
  topic_ = text_in(found, 0, 3);
  const std::string name = text_in(found, 0, 2);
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
  published.rows_since_ms = std::strtoll(text_in(answer, 1, 1).c_str(), nullptr, 10);
  published.description = mirror::Description::parse(text_in(answer, 1, 2));
  for (int row = 2; row < PQntuples(answer.get()); row++)
    published.columns.push_back({text_in(answer, row, 0), field_of(answer, row, 1).has_value()});
  pg::call([&published] { enqueue::check_topic(cstring_to_text(published.topic.c_str())); });
  return published;
}

// The last row of an answer has the place at which the next one begins.
void SourceTable::read_rows(Snapshot /*log*/, States& states, const Take& take) {
  session_.ask({"BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY", {}});
  std::vector<KeyState> some;
  for (relay::Answer answer = ask("rows"); PQntuples(answer.get()) > 0; answer = session_.receive()) {
    const int count = PQntuples(answer.get()) - 1;
    session_.send(request_for("rows", text_in(answer, count, 2)));
    some.resize(count);
    pg::call([&] {
      for (int row = 0; row < count; row++)
        states.in_scratch([&] {
          some[row] = states.state_of_row(field_of(answer, row, 0).value_or(""), field_of(answer, row, 1),
                                          field_of(answer, row, 2).value_or(""));
        });
    });
    take(some);
  }
  session_.ask({"ROLLBACK", {}});
}

void SourceTable::require_whole_log() { require_held(source(), held_since_); }

}  // namespace outbox::compare
