#include "publish/config.hpp"

#include <algorithm>

#include "kafka/conf.hpp"
#include "publish/partitions.hpp"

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

}  // namespace

void BatchSizes::usual_is(std::int64_t bytes) {
  bytes_[static_cast<std::size_t>(Route::batches)] = bytes;
  bytes_[static_cast<std::size_t>(Route::tiny)] = std::min<std::int64_t>(bytes, 2000);
}

Route BatchSizes::route_for(std::int64_t limit) {
  Route best = Route::alone;
  for (const Route route : all_routes)
    if (of(route) <= limit && of(route) > of(best)) best = route;
  const auto free = static_cast<Route>(std::ranges::find(bytes_, 0) - bytes_.begin());
  if (best == Route::batches || best == Route::alone || of(best) >= limit - limit / 8 || sends_alone(free)) return best;
  bytes_[static_cast<std::size_t>(free)] = limit;
  return free;
}

Config make_config(const Settings& settings, Route route, const BatchSizes& sizes) {
  const std::vector<kafka::Property> defaults = {
      {"client.id", settings.client_id},
      {"linger.ms", "0"},  // what is waiting is the batch
      // All brokers share the queue, so it has room for more than the worker ever reads (deliver/in_flight.cpp).
      {"queue.buffering.max.messages", "500000"},
      {"queue.buffering.max.kbytes", "524288"},
  };
  kafka::Conf conf(defaults, settings.properties);
  if (sends_alone(route)) conf.set({{"batch.num.messages", "1"}, {"linger.ms", "0"}});
  if (sizes.of(route) > 0) conf.set({{"batch.size", std::to_string(sizes.of(route))}});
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
  config.mechanism = conf.get("sasl.mechanism");
  config.handle = conf.take();
  choose_partitions(config.handle.get());
  rd_kafka_conf_set_events(config.handle.get(), RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
  return config;
}

}  // namespace outbox::publish
