// outbox.check_kafka() in the session: reads the foreign server, has a process take the steps, and returns its rows. C++ code.
#include <array>

#include "base/kafka/partitioner.hpp"
#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/helper.hpp"
#include "write/config/foreign_server.hpp"
#include "write/topic/format.hpp"

namespace outbox::check {

namespace {

// The columns of a row are step, subject, ok ("t", "f" or empty), seen and advice.
constexpr std::size_t result_columns = 5;

// Server code. An empty text is NULL. The subject of the options is the server, whose name is in the database's encoding.
void put_row(FunctionCallInfo fcinfo, const char* server, std::span<const std::string> row) {
  Datum values[result_columns];
  bool nulls[result_columns];
  for (std::size_t i = 0; i < result_columns; i++) {
    values[i] = pg::Value(std::string_view(row[i])).datum;
    nulls[i] = row[i].empty();
  }
  if (row[0] == "options") {
    values[1] = CStringGetTextDatum(server);
    nulls[1] = false;
  }
  values[2] = BoolGetDatum(row[2] == "t");
  auto* result = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
  tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

// Returns the columns of all rows, one after the other.
std::vector<std::string> run_check(const char* name, const char* topic) {
  const config::KafkaServer server = config::read_kafka_server(name);
  const char* advice = server.code == Code::no_server && !*topic
                           ? "The first argument is the foreign server. For a topic, write topic => 'name'."
                           : "Correct the foreign server or its user mapping.";
  if (!server.settings) return {"options", "", "f", server.reason, advice};
  pg::call([] { topic::load_formats(); });
  const kafka::Partitioner partitioner = topic::format_of(topic).partitioner;
  process::Helper helper("outbox_check_main", "outbox check", "checks the connection");
  helper.send(process::pack_words(std::array{std::string(topic), std::to_string(server.settings->max_message_bytes),
                                             std::string(kafka::name_of(partitioner))},
                                  server.settings->properties));
  std::vector<std::string> words = process::unpack_words(helper.receive().value_or(""));
  helper.close();
  if (words.empty())
    pg::call([] {
      ereport(ERROR,
              (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("could not check the connection to Kafka"),
               errdetail("The process that checks it has ended."), errhint("See the server log, and try again.")));
    });
  return words;
}

// The arguments are the server and the topic, which is empty for none.
Datum check_kafka(PG_FUNCTION_ARGS) {
  const char* server = NameStr(*PG_GETARG_NAME(0));
  const char* topic = pg::call([fcinfo] {
    pg::begin_result_set(fcinfo);
    return text_to_cstring(PG_GETARG_TEXT_PP(1));
  });
  const std::vector<std::string> words = run_check(server, topic);
  for (std::size_t i = 0; i + result_columns <= words.size(); i += result_columns)
    pg::call([&] { put_row(fcinfo, server, std::span(words).subspan(i, result_columns)); });
  return 0;
}

}  // namespace
}  // namespace outbox::check

OUTBOX_FUNCTION(outbox_check_kafka, outbox::check::check_kafka);
