// From the operator's properties to a librdkafka configuration: our defaults, then theirs, then what is fixed.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>

#include "kafka/handles.hpp"
#include "publish/publisher.hpp"

namespace outbox::publish {

// Each route has a producer of its own, which is made when it is first needed: batch.size cannot be set for a topic.
enum class Route : std::uint8_t {
  batches,  // the normal producer
  // for topics whose max.message.bytes is below its batch.size, see BatchSizes
  fitted_1,
  fitted_2,
  fitted_3,
  fitted_4,
  tiny,
  alone,  // one record a batch: for what Kafka may refuse, and for topics with a limit below these
  apart   // like alone, for topics that are stuck: what is stuck with them is nobody else's
};
inline constexpr std::array all_routes{Route::batches,  Route::fitted_1, Route::fitted_2, Route::fitted_3,
                                       Route::fitted_4, Route::tiny,     Route::alone,    Route::apart};
inline constexpr std::size_t route_count = all_routes.size();

inline bool sends_alone(Route route) { return route >= Route::alone; }

// The batch.size of each route. A connection carries five batches a round trip, so a topic's batches are as large as it takes them.
// A cluster has few different limits: the first four get a route each, and further ones the best that fits.
class BatchSizes {
 public:
  void usual_is(std::int64_t bytes);
  Route route_for(std::int64_t limit);
  // 0: as the operator has set it.
  [[nodiscard]] std::int64_t of(Route route) const { return bytes_[static_cast<std::size_t>(route)]; }

 private:
  std::array<std::int64_t, route_count> bytes_{};
};

struct Config {
  kafka::ConfHandle handle;
  std::string error;  // why there is no handle, without secrets
  std::int64_t batch_bytes = 0;
  std::size_t batch_messages = 0;
  std::size_t queue_messages = 0;
  bool compressed = false;
  std::string mechanism;  // sasl.mechanism
};

Config make_config(const Settings& settings, Route route, const BatchSizes& sizes = {});

}  // namespace outbox::publish
