// The ways in which producers choose the partition of a key, under librdkafka's names. No header of librdkafka.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>

namespace outbox::kafka {

enum class Partitioner : std::uint8_t {
  murmur2_random,     // the Java client's, and the default
  consistent_random,  // librdkafka's: CRC-32
  fnv1a_random        // Sarama's
};
inline constexpr std::array partitioners{Partitioner::murmur2_random, Partitioner::consistent_random,
                                         Partitioner::fnv1a_random};

std::string_view name_of(Partitioner partitioner);
std::optional<Partitioner> partitioner_named(std::string_view name);

// nullopt: the record may go to any partition, since it has no key. For consistent_random an empty key is none.
std::optional<std::int32_t> partition_of(Partitioner partitioner, std::optional<std::string_view> key,
                                         std::int32_t partitions);

}  // namespace outbox::kafka
