#include "receive/consume/definitions.hpp"

#include "base/pg/error.hpp"
#include "base/pg/sql.hpp"

namespace outbox::consume {

namespace {

Ordering ordering_named(std::string_view name) {
  return name == "key" ? Ordering::key : name == "none" ? Ordering::none : Ordering::partition;
}

// The only place that asks what kind a subscription is. `row` is of outbox._sources.
Kind kind_in(const pg::Row& row) {
  enum Column : int { is_group = 4, is_mirror = 6, is_for_programs = 9 };
  if (row.boolean(is_group)) return Kind::group;
  if (row.boolean(is_mirror)) return Kind::mirror;
  return row.boolean(is_for_programs) ? Kind::programs : Kind::function;
}

}  // namespace

void KafkaServers::complete(Definition& definition, const char* name) {
  const auto [known, is_new] = read_.try_emplace(name ? name : "");
  if (is_new) known->second = config::read_kafka_server(name);
  const config::KafkaServer& server = known->second;
  if (server.settings) {
    definition.properties = server.settings->properties;
    definition.files = server.files;
    definition.registry = server.registry;
  } else {
    definition.code = server.code;
    definition.reason = server.reason;
  }
}

std::vector<Definition> read_definitions(StoredStates& states, KafkaServers& servers) {
  std::vector<Definition> all;
  constexpr const char* select = "SELECT * FROM outbox._sources ORDER BY is_group, name, topic";
  for (const pg::Row& row : pg::call([] { return pg::sql(select); })) {
    const auto text = [&row](int column) { return pg::call([&] { return row.text(column); }); };
    Definition definition{text(1), text(2), text(3), kind_in(row)};
    if (!row.is_null(7)) states[definition.version] = text(7);
    if (definition.kind != Kind::group) {
      definition.ordering = ordering_named(text(8));
      definition.sends_answers = row.boolean(10);
      if (!row.is_null(11)) definition.consumer_group = text(11);
      if (!row.is_null(12)) definition.filter = Filter::parse(pg::call([&] { return row.bytes(12); })).value();
      if (!row.is_null(13)) definition.partitions_added_ms = row.int8(13);
    }
    servers.complete(definition, text(5));
    all.push_back(std::move(definition));
  }
  return all;
}

}  // namespace outbox::consume
