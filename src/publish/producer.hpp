// One librdkafka producer: its handle, its queues, its topic handles. Says what librdkafka says, decides nothing.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "kafka/callbacks.hpp"
#include "kafka/handles.hpp"
#include "publish/publisher.hpp"

namespace outbox::publish {

// Owner: the publisher. Thread: the publisher's; librdkafka's own threads only write a byte into `wake_fd`.
//
// Payloads are not copied: until a record's report was taken, or this object is destroyed, librdkafka reads the
// caller's memory. It copies keys and headers. After ~Producer() nothing refers to a record.
class Producer {
 public:
  // Null and `error` when librdkafka refuses the configuration as a whole.
  static std::unique_ptr<Producer> create(kafka::ConfHandle conf, kafka::HealthWatch& health, int wake_fd,
                                          std::string& error);
  ~Producer() { callbacks_->end(); }
  Producer(const Producer&) = delete;
  Producer& operator=(const Producer&) = delete;

  kafka::TopicHandle topic(const std::string& name);

  // `opaque` comes back with the report. `timestamp_ms`: instead of the record's, which goes into a header. `partition`: -1:
  // as its key says, or any.
  rd_kafka_resp_err_t send(rd_kafka_topic_t* topic, const Record& record, void* opaque,
                           std::optional<std::int64_t> timestamp_ms, std::int32_t partition);

  // While it lives nothing of the topic is sent, so that what send() gets meanwhile is one batch a partition if it fits.
  class Gathering {
   public:
    Gathering(Producer& producer, const std::string& topic, std::int32_t partitions);
    ~Gathering();
    Gathering(const Gathering&) = delete;
    Gathering& operator=(const Gathering&) = delete;

   private:
    rd_kafka_t* kafka_;
    kafka::PartitionsHandle partitions_;
  };

  // Null when there is none; never waits longer than `wait`.
  kafka::EventHandle next_event(std::chrono::milliseconds wait = std::chrono::milliseconds(0));

  struct Lookup {
    rd_kafka_resp_err_t request = RD_KAFKA_RESP_ERR_NO_ERROR;     // of asking
    rd_kafka_resp_err_t topic = RD_KAFKA_RESP_ERR_NO_ERROR;       // of the topic, when an answer came
    std::unordered_map<std::string, rd_kafka_resp_err_t> topics;  // when all were asked for
    std::size_t brokers = 0;
    bool controller_known = false;  // request_limits() goes through it and would wait for it
  };
  // Asks for the topic's metadata; a broker that creates topics by itself creates it. Null: asks for all
  // topics that have a handle, in one request; also without any, whether a broker is there.
  Lookup look_up(rd_kafka_topic_t* topic, std::chrono::milliseconds timeout);
  // Asks nobody: librdkafka has learnt the topic's partitions, for which it asks by itself when the topic gets a handle.
  bool knows(const std::string& topic);
  // Asks for all topics that this client may see, whatever their names; creates none.
  Lookup list(std::chrono::milliseconds timeout);

  // The answer is an event. `of_broker`: the configuration of a broker, too.
  void request_limits(const std::vector<std::string>& topics, bool of_broker, std::chrono::milliseconds timeout);

  struct Fatal {
    rd_kafka_resp_err_t code;
    std::string text;
  };
  [[nodiscard]] std::optional<Fatal> fatal_error() const;

  enum class Purge : std::uint8_t { queued, everything };
  void purge(Purge what);

 private:
  Lookup ask(bool all, rd_kafka_topic_t* topic, std::chrono::milliseconds timeout);
  Producer(std::unique_ptr<kafka::Callbacks> callbacks, kafka::KafkaHandle handle, int wake_fd);

  std::unique_ptr<kafka::Callbacks> callbacks_;
  kafka::KafkaHandle kafka_;
  kafka::QueueHandle events_;  // reports, errors, log
  kafka::QueueHandle admin_;   // answers to DescribeConfigs
};

}  // namespace outbox::publish
