// The Schema Registry of a Kafka server. Its calls wait for the network, so they are for a thread that may wait. Plain values.
#pragma once

#include <atomic>
#include <cstdint>
#include <stdexcept>
#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"

namespace outbox::schema {

// what() is a sentence in ASCII, with the registry's own words where it has answered, and without secrets.
struct RegistryFailure : std::runtime_error {
  RegistryFailure(long status, const std::string& what) : std::runtime_error(what), status(status) {}
  long status;  // of HTTP; 0: there was no answer that could be used
};

struct RegisteredSchema {
  std::int32_t id = 0;
  std::string type;  // AVRO, JSON or PROTOBUF
  std::string text;
  // The texts of the references, each behind those that it needs itself. For Protobuf each begins with the name by which it is
  // imported and a zero byte. Those of a JSON schema are not fetched.
  std::vector<std::string> referenced;
  bool has_write_rules = false;  // its rules demand more of a producer than encoding, such as the encryption of a field
};

// One thread at a time may use it.
class Registry {
 public:
  // `options`: those for which is_registry_option() holds, and those of Kafka's login, which it may inherit.
  explicit Registry(std::vector<kafka::Property> options) : options_(std::move(options)) {}

  // Empty: the server has no registry.
  [[nodiscard]] std::string url() const;

  // These throw RegistryFailure, after ten seconds at the latest for each HTTP request, and end within a moment when `stopped` is set.
  // `kind`: AVRO, JSON or PROTOBUF.
  [[nodiscard]] RegisteredSchema add(const std::string& subject, const std::string& text, const std::string& kind,
                                     const std::atomic<bool>& stopped) const;
  [[nodiscard]] RegisteredSchema latest(const std::string& subject, const std::atomic<bool>& stopped) const;
  // Each context of a registry has its own ids, and `subject` chooses the context. Empty: the default one.
  [[nodiscard]] RegisteredSchema by_id(std::int32_t id, const std::string& subject,
                                       const std::atomic<bool>& stopped) const;

 private:
  std::vector<kafka::Property> options_;
  mutable std::int32_t added_id_ = 0;  // the last one, which a node of the registry that lags behind does not know yet
};

}  // namespace outbox::schema
