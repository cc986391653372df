// What the tests of send/publish/ share: librdkafka's mock cluster, a consumer, and a driver that polls until something
// holds.
#pragma once

#include <gtest/gtest.h>
#include <librdkafka/rdkafka.h>
#include <librdkafka/rdkafka_mock.h>
#include <poll.h>

#include <array>
#include <chrono>
#include <concepts>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/kafka/handles.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::publish::test {

using namespace kafka;  // handles, health, what a client says

using namespace std::chrono_literals;

// Ends a test that hangs. No result depends on how fast the machine is.
inline constexpr std::chrono::milliseconds at_the_latest = 2min;

inline constexpr std::int16_t produce_api = 0;
inline constexpr std::int16_t metadata_api = 3;
inline constexpr std::int16_t init_producer_id_api = 22;

// Brokers inside this process. They check no sizes, timestamps or rights, and know no DescribeConfigs.
class MockKafka {
 public:
  explicit MockKafka(int brokers = 1) {
    std::array<char, 512> text{};
    kafka_.reset(rd_kafka_new(RD_KAFKA_PRODUCER, rd_kafka_conf_new(), text.data(), text.size()));
    if (!kafka_) throw std::runtime_error(text.data());
    cluster_.reset(rd_kafka_mock_cluster_new(kafka_.get(), brokers));
  }
  [[nodiscard]] std::string bootstrap() const { return rd_kafka_mock_cluster_bootstraps(cluster_.get()); }
  void create_topic(const std::string& name, int partitions) {
    rd_kafka_mock_topic_create(cluster_.get(), name.c_str(), partitions, 1);
  }
  // The mock serves them only now and then, all that wait.
  void set_topic_errors(const std::vector<std::string>& names, rd_kafka_resp_err_t error) {
    std::vector<std::thread> threads;
    constexpr std::size_t at_once = 200;
    for (std::size_t first = 0; first < at_once; ++first)
      threads.emplace_back([&, first] {
        for (std::size_t i = first; i < names.size(); i += at_once) set_topic_error(names[i], error);
      });
    for (auto& thread : threads) thread.join();
  }
  void set_topic_error(const std::string& name, rd_kafka_resp_err_t error) {
    rd_kafka_mock_topic_set_error(cluster_.get(), name.c_str(), error);
  }
  // The next requests of this kind are answered with these errors, one each.
  void fail_next(std::int16_t api, const std::vector<rd_kafka_resp_err_t>& errors) {
    rd_kafka_mock_push_request_errors_array(cluster_.get(), api, errors.size(), errors.data());
  }
  void stop_failing(std::int16_t api) { rd_kafka_mock_clear_request_errors(cluster_.get(), api); }
  void down(int broker = 1) { rd_kafka_mock_broker_set_down(cluster_.get(), broker); }
  void up(int broker = 1) { rd_kafka_mock_broker_set_up(cluster_.get(), broker); }
  void set_leader(const std::string& name, int partition, int broker) {
    rd_kafka_mock_partition_set_leader(cluster_.get(), name.c_str(), partition, broker);
  }
  static constexpr int no_broker = -1;
  void delay(std::chrono::milliseconds rtt, int broker = 1) {
    rd_kafka_mock_broker_set_rtt(cluster_.get(), broker, static_cast<int>(rtt.count()));
  }

 private:
  KafkaHandle kafka_;
  std::unique_ptr<rd_kafka_mock_cluster_t, Deleter<rd_kafka_mock_cluster_destroy>> cluster_;
};

struct Received {
  std::int32_t partition = -1;
  std::int64_t offset = -1;
  std::int64_t timestamp_ms = -1;
  std::optional<std::string> key;
  std::optional<std::string> payload;
  std::vector<std::pair<std::string, std::optional<std::string>>> headers;
};

// Everything on the topic, partition by partition in order of offset. Throws when nothing comes for a while before there are
// `count` records.
std::vector<Received> consume(const std::string& bootstrap, const std::string& topic, std::size_t count,
                              std::chrono::seconds silence = 20s);

// Everything that is on the topic now.
std::vector<Received> consume_all(const std::string& bootstrap, const std::string& topic);

// A publisher with the memory of the records given to it.
class Driver {
 public:
  explicit Driver(std::vector<Property> properties, std::int64_t max_message_bytes = 1'000'000);
  template <std::same_as<Settings> T>  // so that no list in braces is meant
  explicit Driver(T settings) : publisher_(std::make_unique<Publisher>(std::move(settings))) {}

  struct Message {
    std::string topic;
    std::optional<std::string> key;
    std::optional<std::string> payload;
    std::vector<std::pair<std::string, std::optional<std::string>>> headers{};
    std::optional<std::int64_t> timestamp_ms{};
    bool again = false;
  };
  // False when the publisher does not take it. The ticket of what it took last is last_ticket().
  bool try_submit(Message message);
  // Polls until it is taken.
  std::uint64_t submit(Message message);
  void skip_tickets(std::uint64_t count) { next_ticket_ += count; }

  // Waits as the worker does, on wake_fd and next_poll.
  bool poll_until(const std::function<bool()>& done, std::chrono::milliseconds limit = at_the_latest);
  bool poll_until_all_done(std::chrono::milliseconds limit = at_the_latest);
  void poll_once();

  Publisher& publisher() { return *publisher_; }
  void destroy() { publisher_.reset(); }
  void close(std::chrono::milliseconds limit);

  [[nodiscard]] const Outcome* outcome(std::uint64_t ticket) const;
  [[nodiscard]] const std::map<std::uint64_t, Outcome>& outcomes() const { return outcomes_; }
  [[nodiscard]] std::size_t published() const { return published_; }
  [[nodiscard]] std::size_t refused() const { return refused_; }
  [[nodiscard]] std::size_t given_back() const { return given_back_; }
  [[nodiscard]] std::size_t behind() const { return behind_; }
  [[nodiscard]] std::size_t repeated() const { return repeated_; }
  [[nodiscard]] std::uint64_t last_ticket() const { return next_ticket_ - 1; }

 private:
  struct Kept {
    Message message;
    std::vector<Header> headers;
  };
  void take(std::vector<Outcome>& outcomes);

  std::deque<Kept> kept_;  // outlives the publisher
  std::unique_ptr<Publisher> publisher_;
  std::map<std::uint64_t, Outcome> outcomes_;
  std::uint64_t next_ticket_ = 1;
  std::size_t published_ = 0;
  std::size_t refused_ = 0;
  std::size_t given_back_ = 0;
  std::size_t behind_ = 0;
  std::size_t repeated_ = 0;  // outcomes for a ticket that had one
};

}  // namespace outbox::publish::test
