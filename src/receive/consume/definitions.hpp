// Reads what a consumer process is to work on. C++ code, in a transaction.
#pragma once

#include <map>

#include "receive/fetch/reader.hpp"
#include "write/config/foreign_server.hpp"

namespace outbox::consume {

// Reads each foreign server once. Lifetime: one transaction.
class KafkaServers {
 public:
  // Gives a definition the properties of this server, or the reason why it has none.
  void complete(Definition& definition, const char* name);

 private:
  std::map<std::string, config::KafkaServer> read_;
};

using StoredStates = std::map<std::string, std::string>;  // by version

// The subscriptions and watched groups of this database.
std::vector<Definition> read_definitions(StoredStates& states, KafkaServers& servers);

}  // namespace outbox::consume
