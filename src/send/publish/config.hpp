// From the operator's properties to a librdkafka configuration: our defaults, then theirs, then what is fixed.
#pragma once

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "base/kafka/handles.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::publish {

// Each route has a producer of its own, which is made when it is first needed.
enum class Route : std::uint8_t {
  batches,  // all that goes well
  rounds,   // topics that Kafka has refused something of: a refusal pauses all partitions of its producer
  stuck     // attempts for stuck partitions: librdkafka gives up a record only with its whole producer
};
inline constexpr std::array all_routes{Route::batches, Route::rounds, Route::stuck};

template <class T>
class ByRoute {
 public:
  T& operator[](Route route) { return values_[static_cast<std::size_t>(route)]; }
  const T& operator[](Route route) const { return values_[static_cast<std::size_t>(route)]; }

 private:
  std::array<T, all_routes.size()> values_{};
};

struct Config {
  kafka::ConfHandle handle;
  std::string error;  // why there is no handle, without secrets
  std::int64_t batch_bytes = 0;
  std::size_t batch_messages = 0;
  std::size_t queue_messages = 0;
  bool compressed = false;
  bool is_event_hubs = false;
  std::string mechanism;                         // sasl.mechanism
  std::chrono::milliseconds refresh_interval{};  // of the number of a topic's partitions
  std::vector<kafka::Property> of_lookups;       // what makes the client for lookups ask as a producer would
};

Config make_config(const Settings& settings, Route route);

}  // namespace outbox::publish
