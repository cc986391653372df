// A question to a Schema Registry, in a thread of its own, and the storing of its answer. C++ code.
#pragma once

#include <functional>
#include <optional>
#include <variant>

#include "base/net/task.hpp"
#include "write/schema/registry/client.hpp"

namespace outbox::schema {

// Owner: a call of outbox.set_schema(), or a subscription. Its end stops the thread, within a moment.
class Asking {
 public:
  using Question = std::function<RegisteredSchema(const std::atomic<bool>& stopped)>;
  explicit Asking(Question question);
  ~Asking() { stopped_ = true; }
  Asking(const Asking&) = delete;
  Asking& operator=(const Asking&) = delete;

  [[nodiscard]] bool has_answer(std::chrono::milliseconds wait) const { return task_.has_ended(wait); }
  // Once. Throws RegistryFailure.
  RegisteredSchema answer() { return task_.take(); }

 private:
  std::atomic<bool> stopped_{false};
  net::Task<RegisteredSchema> task_;
};

// The registry of the topic's Kafka server. It is an error if that has none.
Registry registry_of(const char* topic);

// Waits for the answer, and can be cancelled. When `limit` has passed, the result is a failure with the status 0.
using Answer = std::variant<RegisteredSchema, RegistryFailure>;
Answer ask(Asking::Question question, std::optional<std::chrono::milliseconds> limit = std::nullopt);

// `detail` is UTF-8.
[[noreturn]] void refuse_schema(int sqlstate, const char* message, const std::string& detail, const char* hint);
// The error of outbox.set_schema() for this failure.
[[noreturn]] void refuse_failure(const RegistryFailure& failure);

// In a transaction. `topic`, with `part` and the type behind it: whose schema it is to be, which lets it replace another one of its id; else nullptr.
void store(const RegisteredSchema& schema, const std::string& registry, const char* topic, const char* part);

}  // namespace outbox::schema
