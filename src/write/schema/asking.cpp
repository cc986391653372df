#include "write/schema/asking.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "settings.hpp"
#include "write/config/foreign_server.hpp"
#include "write/schema/catalog.hpp"
#include "write/topic/rule.hpp"

namespace outbox::schema {

Asking::Asking(Question question) : task_([this, question = std::move(question)] { return question(stopped_); }) {}

void refuse_schema(int sqlstate, const char* message, const std::string& detail, const char* hint) {
  pg::call([&] {
    ereport(ERROR, (errcode(sqlstate), errmsg("%s", message), errdetail("%s", in_database_encoding(detail.c_str())),
                    errhint("%s", hint)));
  });
  pg_unreachable();
}

Registry registry_of(const char* topic) {
  const char* name = pg::call([topic] {
    topic::load_rules();
    const char* server = topic::rule_of(topic).server;
    return pstrdup(server[0] != '\0' ? server : settings::server);
  });
  config::KafkaServer server = config::read_kafka_server(name);
  Registry registry(std::move(server.registry));
  if (registry.url().empty())
    refuse_schema(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "the Kafka server of the topic has no Schema Registry",
                  server.settings ? "The foreign server has no option \"schema.registry.url\"." : server.reason,
                  "ALTER SERVER ... OPTIONS (ADD \"schema.registry.url\" 'https://...')");
  return registry;
}

void refuse_failure(const RegistryFailure& failure) {
  if (failure.status == 404)
    refuse_schema(ERRCODE_UNDEFINED_OBJECT, "the Schema Registry does not have the subject", failure.what(),
                  "Pass a schema, or another subject.");
  if (failure.status == 409 || failure.status == 422)
    refuse_schema(ERRCODE_INVALID_PARAMETER_VALUE, "the Schema Registry refuses the schema", failure.what(),
                  "Change the schema, or the compatibility of its subject.");
  refuse_schema(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, "the Schema Registry cannot be used",
                failure.what(),
                "See \"schema.registry.url\" of the foreign server, and the login in its user mapping.");
}

Answer ask(Asking::Question question, std::optional<std::chrono::milliseconds> limit) {
  const auto start = std::chrono::steady_clock::now();
  try {
    Asking asking(std::move(question));
    while (!QueryCancelPending && !ProcDiePending && (!limit || std::chrono::steady_clock::now() - start < *limit))
      if (asking.has_answer(std::chrono::milliseconds(20))) return asking.answer();
  } catch (const RegistryFailure& failure) {
    return failure;
  }
  // A FATAL would run no destructors, so the thread is stopped before it is raised.
  pg::call([] { CHECK_FOR_INTERRUPTS(); });
  return RegistryFailure(0, "the Schema Registry has not answered in time");
}

void store(const RegisteredSchema& schema, const std::string& registry, const char* topic, const char* part) {
  pg::call([&] {
    const auto bytes = [](const std::string& text) {
      return pg::Value(BYTEAOID, PointerGetDatum(cstring_to_text_with_len(text.data(), static_cast<int>(text.size()))));
    };
    const pg::Value referenced =
        schema.referenced.empty() ? pg::Value(BYTEAARRAYOID, 0, true) : pg::array(schema.referenced, bytes);
    // Version 0.3 has stored Protobuf schemas without their references. No trigger announces an UPDATE of this table.
    if (schema.type == "PROTOBUF" && !referenced.null &&
        pg::sql(
            "UPDATE outbox._schema s SET referenced = $3 WHERE s.id = $1 AND s.schema = $2 AND s.referenced IS NULL",
            schema.id, bytes(schema.text), referenced)
                .count > 0)
      CacheInvalidateRelcacheByRelid(pg::relation_oid("_schema"));
    pg::sql("SELECT outbox._store_schema($1, $2, $3, $4, $5, $6, $7)", schema.id, std::string_view(registry),
            std::string_view(schema.type), bytes(schema.text), referenced, topic, part);
  });
}

}  // namespace outbox::schema
