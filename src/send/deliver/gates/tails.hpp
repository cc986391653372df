// The newest records of topics, read on a thread for the check after a crash (crash_check.hpp). No server header.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/kafka/client.hpp"
#include "base/net/task.hpp"
#include "send/message/fingerprint.hpp"

namespace outbox::deliver {

// The records of one topic from a timestamp on, as far as they have an id and are safely stored.
struct Tail {
  struct Record {
    message::Fingerprint print;
    std::int64_t offset;
    std::int32_t partition;
  };
  std::int64_t since_ms = 0;
  kafka::Clock::time_point asked_at{};
  std::int32_t partition_count = 0;
  std::vector<Record> records{};  // by id, and the newest first
  std::string problem{};          // why records may be lacking; empty: none are

  // The newest record that is this message, in the partition that it must go to. Null: there is none.
  [[nodiscard]] const Record* find(const publish::Record& message, const message::Uuid& id) const;
};

// Owner: a Connection. No call waits for Kafka but the destructor, for a request that is under way.
class Tails {
 public:
  using Clock = kafka::Clock;
  static constexpr std::size_t most_records = 500'000;  // of all topics: 24 MB
  // A topic may first be asked for when a busy one has used up that limit. Each later reading may take half of what is left of this.
  static constexpr std::size_t reserve = 100'000;
  static constexpr std::chrono::seconds most_time{
      10};  // for all reading; the time in which no broker is there does not count
  using Wanted = std::map<std::string, std::int64_t, std::less<>>;  // by topic: the oldest timestamp of a message

  explicit Tails(std::vector<kafka::Property> properties) : properties_(std::move(properties)) {}
  ~Tails() { stopped_ = true; }
  Tails(const Tails&) = delete;
  Tails& operator=(const Tails&) = delete;

  // False while tails are being read.
  bool are_read();
  // Null unless the topic's tail reaches back to `since_ms` and was asked for after `not_before`.
  [[nodiscard]] const Tail* find(std::string_view topic, std::int64_t since_ms, Clock::time_point not_before) const;
  // Nothing is being read.
  void read(const Wanted& wanted);

  // Why no broker can be asked; ok if one can.
  [[nodiscard]] kafka::Health health() const;
  // The first topic whose tail is incomplete, and why. It is returned once.
  std::optional<std::pair<std::string, std::string>> take_problem() { return std::exchange(problem_, std::nullopt); }

 private:
  using ByTopic = std::map<std::string, Tail, std::less<>>;
  void read_on_thread(ByTopic& tails, std::size_t room);

  const std::vector<kafka::Property> properties_;
  ByTopic tails_;
  std::optional<std::pair<std::string, std::string>> problem_;
  bool had_problem_ = false;

  Clock::duration time_left_ = most_time;  // only the thread uses it
  std::atomic<bool> stopped_ = false;
  mutable std::mutex mutex_;  // for health_
  kafka::Health health_;
  net::Task<ByTopic> reading_;
};

}  // namespace outbox::deliver
