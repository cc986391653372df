// Differences between versions of librdkafka: the one that runs may be another than the one that outbox was built with.
#pragma once

#include <librdkafka/rdkafka.h>

#include <optional>
#include <string>
#include <string_view>

namespace outbox::kafka {

// "2.0.2", as librdkafka says at run time.
std::string library_version();

// Whether librdkafka is part of outbox's own library, as after make RDKAFKA=DIR. An update of the system does not reach it then.
bool library_is_static();

inline bool library_is_older_than(int major, int minor, int patch = 0) {
  constexpr int released = 0xff;
  return rd_kafka_version() < (major << 24 | minor << 16 | patch << 8 | released);
}

// nullopt, or a plain sentence why this librdkafka takes the option and Kafka may still not let it in.
std::optional<std::string> option_warning(std::string_view name, std::string_view value);

}  // namespace outbox::kafka
