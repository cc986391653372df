#include "base/kafka/partitioner.hpp"

#include <librdkafka/rdkafka.h>

namespace outbox::kafka {

std::string_view name_of(Partitioner partitioner) {
  switch (partitioner) {
    case Partitioner::consistent_random:
      return "consistent_random";
    case Partitioner::fnv1a_random:
      return "fnv1a_random";
    default:
      return "murmur2_random";
  }
}

std::optional<Partitioner> partitioner_named(std::string_view name) {
  for (const Partitioner partitioner : partitioners)
    if (name_of(partitioner) == name) return partitioner;
  return std::nullopt;
}

std::optional<std::int32_t> partition_of(Partitioner partitioner, std::optional<std::string_view> key,
                                         std::int32_t partitions) {
  if (!key || (key->empty() && partitioner == Partitioner::consistent_random)) return std::nullopt;
  const auto hash = partitioner == Partitioner::consistent_random ? rd_kafka_msg_partitioner_consistent
                    : partitioner == Partitioner::fnv1a_random    ? rd_kafka_msg_partitioner_fnv1a
                                                                  : rd_kafka_msg_partitioner_murmur2;
  return hash(nullptr, key->data(), key->size(), partitions, nullptr, nullptr);
}

}  // namespace outbox::kafka
