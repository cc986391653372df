// The Kafka cluster as a foreign server: what our processes read from it.
#pragma once

#include <optional>
#include <string>

#include "base/pg/postgres.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::config {

struct KafkaServer {
  std::optional<publish::Settings> settings;  // nullopt: unconfigured, for `reason`
  Code code = Code::bad_options;
  std::string reason;
  bool names_database = true;  // false: see deliver::name_database()
  // All options, since the Schema Registry may inherit Kafka's login. Its own are not in `settings`. Empty: there is no registry.
  std::vector<kafka::Property> registry;
  std::string files;  // changes when a file does that an option names: librdkafka reads them only once
};

// C++ code, in a transaction. Uses a server only if its owner is the extension's owner or a superuser: whoever may create
// a server of that name must not redirect the messages. The properties are understood (write/config/options/typed.hpp),
// each name is there once, and secrets from files stand in place of their paths.
KafkaServer read_kafka_server(const char* name);

// Server code. What the option outbox.database says in the servers of this database.
const char* this_database();

}  // namespace outbox::config
