#include "compare/source/table.hpp"

#include "capture/backfill/steps.hpp"
#include "capture/state.hpp"
#include "enqueue/message.hpp"
#include "pg/error.hpp"
#include "schema/convert.hpp"

namespace outbox::compare {

namespace {

// Server code.
const char* name_argument(FunctionCallInfo fcinfo, int number) {
  if (PG_ARGISNULL(number))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("source and table_name must not be null"),
                    errdetail("They name the table that is compared with its topic."),
                    errhint("See outbox.source_captures.")));
  return text_to_cstring(PG_GETARG_TEXT_PP(number));
}

// `since` is 0 for the first call.
TimestampTz require_held(const char* source, TimestampTz since) {
  return pg::call([=] {
    const pg::Value earlier(TIMESTAMPTZOID, TimestampTzGetDatum(since), since == 0);
    return capture::call_state("SELECT outbox._require_held($1, $2)", source, earlier)[0].int8(1);
  });
}

// Server code.
void refuse_older_script(const char* source) {
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("source \"%s\" has a script that is older than version 0.5", source),
                  errdetail("It cannot show the rows of a table to its relay."),
                  errhint("Run the present outbox-source.sql there, and then outbox.allow_repair() for the table.")));
}

}  // namespace

SourceTable::SourceTable(FunctionCallInfo fcinfo)
    : source_(pg::call([fcinfo] { return name_argument(fcinfo, 0); })),
      held_since_(require_held(source(), 0)),
      session_(source_) {
  const char* table_name = pg::call([fcinfo] {
    const char* given = name_argument(fcinfo, 1);
    return pg_server_to_any(given, static_cast<int>(strlen(given)), PG_UTF8);
  });
  if (!field_of(session_.ask({"SELECT to_regproc('outbox._table_to_compare')::text", {}}), 0, 0))
    pg::call([this] { refuse_older_script(source()); });
  const relay::Answer found = session_.ask({"SELECT * FROM outbox._table_to_compare($1)", {{table_name}}});
  relation_ = text_in(found, 0, 0);
  call_of_agent_ =
      "SELECT * FROM " + text_in(found, 0, 1) + "($1::oid, $2::text, $3::jsonb, NULL::outbox._capture_mark)";
}

Published SourceTable::describe() {
  const relay::Answer answer = ask("describe");
  Published published{text_in(answer, 0, 1), text_in(answer, 1, 0), text_in(answer, 0, 2) == "debezium"};
  for (int row = 2; row < PQntuples(answer.get()); row++)
    published.columns.push_back({text_in(answer, row, 0), field_of(answer, row, 1).has_value()});
  const std::string name = text_in(answer, 0, 0);
  name_ = pg::call([&] {
    enqueue::check_topic(cstring_to_text(published.topic.c_str()));
    return schema::in_database_encoding(name.c_str());
  });
  return published;
}

// A message that is still at the source would be fetched after the mark, and its key would be left out.
int64 SourceTable::compare(TakeDifference take, void* state) {
  await_published(describe().topic.c_str());
  return find_differences(*this, take, state).rows;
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

bool SourceTable::await_for(const char* topic, std::chrono::seconds timeout) {
  const auto deadline = relay::Clock::now() + timeout;
  std::string last = std::to_string(INT64_MAX);
  for (long pause_ms = 20;; pause_ms = std::min(2 * pause_ms, 500L)) {
    last = text_in(session_.ask({"SELECT outbox._last_unpublished($1, $2)", {{topic}, {last}}}), 0, 0);
    if (last.empty() || relay::Clock::now() > deadline) return last.empty();
    pg::call([pause_ms] { capture::pause_steps(pause_ms); });
  }
}

// The relay may have messages of the topic that the source knows nothing of, as after a resend.
void SourceTable::await_published(const char* topic) {
  const auto await_relay = [topic] { capture::call_state("SELECT outbox._require_published($1)", topic); };
  pg::call(await_relay);
  if (!await_for(topic, std::chrono::minutes(1)))
    pg::call([topic] {
      ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                      errmsg("messages of topic \"%s\" are not published yet", topic),
                      errdetail("They are still at the source after one minute."),
                      errhint("See outbox.sources and outbox.failures, and try again.")));
    });
  pg::call(await_relay);
}

void SourceTable::require_whole_log() { require_held(source(), held_since_); }

}  // namespace outbox::compare
