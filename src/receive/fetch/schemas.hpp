// Sees to it that the database has the schemas of a subscription's records before its function gets them, since outbox.decode() does not
// talk to the registry. While that is away the records wait, and spend no attempts. Owner: a subscription. C++ code.
#pragma once

#include <deque>
#include <memory>
#include <unordered_set>

#include "base/kafka/fetcher.hpp"
#include "receive/fetch/reader.hpp"
#include "write/schema/asking.hpp"

namespace outbox::consume {

class Schemas {
 public:
  explicit Schemas(const Definition& subscription);

  // How many of the first `most` records can be handed to the function. Outside of a transaction.
  std::size_t ready(const std::deque<kafka::Record>& records, std::size_t most);
  // A registry may lag behind, so each attempt of a record has it asked again for the last ids that it did not know. After
  // forget_missing(), ready() does that. ask_again() is for records in the inbox, and is called until it returns true.
  void forget_missing();
  bool ask_again();
  // Programs make their attempts without this process, so for them it asks with growing pauses.
  void ask_again_if_due();
  [[nodiscard]] Clock::time_point ask_again_at() const {
    return missing_.empty() ? Clock::time_point::max() : ask_again_at_;
  }
  // When it is worth asking again after none was.
  [[nodiscard]] Clock::time_point next() const {
    return std::max(retry_at_, Clock::now() + std::chrono::milliseconds(5));
  }
  [[nodiscard]] const kafka::Health& health() const { return health_; }

 private:
  struct Question {
    std::int32_t id = 0;
    const char* part = nullptr;
    Clock::time_point first_asked_at = Clock::now();
  };

  bool has(std::int32_t id, const char* part);
  void ask(const Question& question);
  [[nodiscard]] bool is_stored(std::int32_t id) const;
  void take_answer();

  std::string topic_;
  schema::Registry registry_;
  std::string url_;                         // empty: there is no registry
  std::unordered_set<std::int32_t> known_;  // stored, or not in the registry
  Clock::time_point forget_at_{};
  std::unique_ptr<schema::Asking> asking_;
  Question asked_;
  std::deque<Question> missing_;
  std::optional<std::deque<Question>> to_ask_again_;
  Clock::time_point ask_again_at_{};
  Clock::time_point retry_at_{};
  kafka::Health health_;
};

// The same for a session, which may wait for the registry. It does nothing in a transaction that cannot write.
class SchemaFetcher {
 public:
  SchemaFetcher(schema::Registry registry, std::string topic)
      : registry_(std::move(registry)), topic_(std::move(topic)) {}

  // Returns why the registry has not answered.
  std::optional<std::string> fetch_for(const kafka::Record& record);

 private:
  std::optional<std::string> fetch(std::int32_t id, const char* part);

  schema::Registry registry_;
  std::string topic_;
  std::unordered_set<std::int32_t> known_;
};

}  // namespace outbox::consume
