// Finds out what the client may do by doing it, since to list ACLs takes a right of its own. Nothing is written or created.
#include <algorithm>

#include "operate/check/steps.hpp"

namespace outbox::check {

namespace {

using Partitions = std::span<const rd_kafka_metadata_partition_t>;

constexpr int rights_turn_ms = 50;
constexpr const char* try_again = "Try again, and see the broker's log.";

// `use` completes "It is needed ...". Returns false if Kafka has not answered.
bool add_right(const std::string& right, rd_kafka_resp_err_t error, const std::string& use, Report& report) {
  if (error == RD_KAFKA_RESP_ERR_NO_ERROR)
    report.add({"right", right, true, "granted"});
  else if (error == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
    report.add({"right", right, false, "refused",
                "Grant the Kafka user " + right + " on the topic. It is needed " + use + "."});
  else if (error == RD_KAFKA_RESP_ERR__TIMED_OUT)
    report.add({"right", right, false, no_answer_within(step_timeout), try_again});
  else
    report.add({"right", right, std::nullopt, std::string("Kafka does not report it: ") + rd_kafka_err2str(error)});
  return error != RD_KAFKA_RESP_ERR__TIMED_OUT;
}

// Kafka checks the right at a fetch from the end of a partition, too, which brings no old record.
rd_kafka_resp_err_t try_read(Client& client, rd_kafka_topic_t* topic, Partitions partitions,
                             const std::set<std::int32_t>& brokers) {
  const auto led =
      std::ranges::find_if(partitions, [&](const auto& partition) { return brokers.contains(partition.leader); });
  if (led == partitions.end()) return RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE;
  if (rd_kafka_consume_start(topic, led->id, RD_KAFKA_OFFSET_END) != 0) return rd_kafka_last_error();
  const auto stop = [partition = led->id](rd_kafka_topic_t* opened) { rd_kafka_consume_stop(opened, partition); };
  const std::unique_ptr<rd_kafka_topic_t, decltype(stop)> started(topic, stop);
  for (const auto deadline = kafka::Clock::now() + step_timeout; kafka::Clock::now() < deadline; client.poll())
    if (const kafka::MessageHandle message{rd_kafka_consume(topic, led->id, rights_turn_ms)})
      return message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF ? RD_KAFKA_RESP_ERR_NO_ERROR : message->err;
  return RD_KAFKA_RESP_ERR__TIMED_OUT;
}

rd_kafka_resp_err_t try_describe_configs(Client& client, const std::string& topic, std::int32_t broker) {
  const kafka::QueueHandle queue = client.describe(broker, RD_KAFKA_RESOURCE_TOPIC, topic);
  for (;; client.poll())
    if (const auto answer = take_described(queue.get(), rights_turn_ms)) return answer->error;
}

Finding state_of_topic(const std::string& topic, rd_kafka_resp_err_t error, Partitions partitions) {
  if (error == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
    return {"topic", topic, std::nullopt, "without the right Describe, Kafka does not report whether it exists"};
  if (error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
    return {
        "topic", topic, false, "the topic does not exist",
        "Check the name, or create the topic. Brokers with auto.create.topics.enable create it at the first message."};
  if (error) return {"topic", topic, false, rd_kafka_err2str(error), try_again};
  const std::string count = std::to_string(partitions.size()) + (partitions.size() == 1 ? " partition" : " partitions");
  const auto leaderless = std::ranges::count_if(partitions, [](const auto& partition) { return partition.leader < 0; });
  if (leaderless == 0) return {"topic", topic, true, "exists, with " + count};
  return {"topic", topic, false, "no leader for " + std::to_string(leaderless) + " of " + count,
          "Start the brokers that have the replicas of these partitions."};
}

}  // namespace

bool check_topic(Client& client, const std::string& topic, const std::set<std::int32_t>& brokers, Report& report) {
  const kafka::TopicHandle handle = client.open(topic);
  kafka::MetadataHandle metadata;
  for (const auto deadline = kafka::Clock::now() + step_timeout; handle && !metadata && kafka::Clock::now() < deadline;)
    metadata = client.metadata(handle.get());
  if (!metadata || metadata->topic_cnt != 1) {
    report.add({"topic", topic, false, "Kafka has not answered for the topic", try_again});
    return false;
  }
  const rd_kafka_metadata_topic_t& described = metadata->topics[0];
  const Partitions partitions(described.partitions, static_cast<std::size_t>(described.partition_cnt));
  report.add(state_of_topic(topic, described.err, partitions));
  // Kafka checks the right first, so only who has it hears that a topic is missing.
  const bool is_missing = described.err == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
  add_right("Describe", is_missing ? RD_KAFKA_RESP_ERR_NO_ERROR : described.err,
            "for everything; Write and Read include it", report);
  if (described.err) return true;
  return add_right("Read", try_read(client, handle.get(), partitions, brokers),
                   "to subscribe, to verify and to avoid repeats after a crash, but not to publish", report) &&
         add_right("DescribeConfigs", try_describe_configs(client, topic, *brokers.begin()),
                   "to check messages against the topic's limits, but not to publish", report);
}

}  // namespace outbox::check
