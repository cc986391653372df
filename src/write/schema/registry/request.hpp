// One question to the REST API of a Schema Registry, on a thread that may wait.
#pragma once

#include <nlohmann/json.hpp>

#include "write/schema/registry/client.hpp"

namespace outbox::schema {

using RegistryJson = nlohmann::json;

struct RegistryQuestion {
  std::string path;
  std::string body{};       // empty: it is a GET
  bool must_exist = false;  // a 404 comes from a node that lags behind, so it is worth asking again
};

// Returns an answer with the status 200. Throws RegistryFailure.
RegistryJson ask_registry(const std::vector<kafka::Property>& given, const RegistryQuestion& question,
                          const std::atomic<bool>& stopped);

}  // namespace outbox::schema
