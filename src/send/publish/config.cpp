#include "send/publish/config.hpp"

#include <algorithm>

#include "base/kafka/conf.hpp"
#include "base/kafka/words.hpp"

namespace outbox::publish {

namespace {

// Header id, and what Kafka's format adds to many small headers beyond what outbox.max_message_bytes counts.
constexpr std::int64_t message_room = 64 * 1024;
constexpr std::int64_t message_ceiling = 1'000'000'000;  // librdkafka's
constexpr std::int64_t message_floor = 1'000'000;

void set_sizes(kafka::Conf& conf, const Settings& settings) {
  constexpr std::int64_t messages_in_queue = 4;
  const auto message = std::clamp(settings.max_message_bytes + message_room, message_floor, message_ceiling);
  const auto kbytes = std::max(message * messages_in_queue / 1024, conf.number("queue.buffering.max.kbytes"));
  conf.set({{"message.max.bytes", std::to_string(message)}, {"queue.buffering.max.kbytes", std::to_string(kbytes)}});
}

// Limits are refreshed with the partitions, so a longer interval, or none, is not taken over.
std::chrono::milliseconds refresh_interval(const kafka::Conf& conf) {
  constexpr std::int64_t shortest = 100;
  constexpr std::int64_t longest = 60'000;
  const auto given = conf.number("topic.metadata.refresh.interval.ms");
  return std::chrono::milliseconds(given > 0 ? std::clamp(given, shortest, longest) : longest);
}

// Each of Azure's clouds has its own domain after "servicebus". Behind a gateway, only the login shows what the broker is.
bool is_event_hubs(const kafka::Conf& conf) {
  return kafka::words::has(kafka::words::lower(conf.get("bootstrap.servers")), ".servicebus.") ||
         conf.get("sasl.username") == "$ConnectionString";
}

}  // namespace

Config make_config(const Settings& settings, Route route) {
  const std::vector<kafka::Property> defaults = {
      {"client.id", settings.client_id},
      {"allow.auto.create.topics",
       "true"},            // librdkafka's default for a producer, which it applies only when that is made
      {"linger.ms", "0"},  // what is waiting is the batch
      // All brokers share the queue, so it has room for more than the worker ever reads (send/deliver/in_flight.cpp).
      {"queue.buffering.max.messages", "500000"},
      {"queue.buffering.max.kbytes", "524288"},
  };
  kafka::Conf conf(defaults, settings.properties);
  if (route != Route::batches) conf.set({{"linger.ms", "0"}});
  set_sizes(conf, settings);
  conf.set({{"enable.idempotence", "true"}, {"acks", "all"}, {"message.timeout.ms", "0"}});
  Config config;
  config.error = conf.error();
  if (!config.error.empty()) return config;
  config.batch_bytes = std::min(conf.number("batch.size"), conf.number("message.max.bytes"));
  config.batch_messages = static_cast<std::size_t>(conf.number("batch.num.messages"));
  config.queue_messages = static_cast<std::size_t>(conf.number("queue.buffering.max.messages"));
  const auto codec = conf.get("compression.codec");
  config.compressed = !codec.empty() && codec != "none";
  config.is_event_hubs = is_event_hubs(conf);
  config.mechanism = conf.get("sasl.mechanism");
  config.refresh_interval = refresh_interval(conf);
  for (const char* name : {"client.id", "allow.auto.create.topics"})
    config.of_lookups.emplace_back(name, conf.get(name));
  // A producer asks for its topics as long as it lives, and would have the brokers create a deleted one with their defaults.
  conf.set({{"allow.auto.create.topics", "false"}});
  config.handle = conf.take();
  rd_kafka_conf_set_events(config.handle.get(), RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
  return config;
}

}  // namespace outbox::publish
