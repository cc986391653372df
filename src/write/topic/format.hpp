// What operators have said about the records of a topic with outbox.set_record_format(). Unlike a rule (rule.hpp), a format takes
// each value from the most specific name or prefix that has one.
#pragma once

#include <string_view>

#include "base/kafka/partitioner.hpp"
#include "base/pg/postgres.hpp"

namespace outbox::topic {

struct Format {
  kafka::Partitioner partitioner = kafka::Partitioner::murmur2_random;
  const char* id_header = nullptr;  // null: "id"
  Jsonb* headers = nullptr;         // null: none

  [[nodiscard]] bool is_default() const {
    return partitioner == kafka::Partitioner::murmur2_random && !id_header && !headers;
  }
};

// Server code, in a transaction: reads outbox._record_format again if it has changed.
void load_formats();
// As loaded, without a server call. Valid until the next load_formats().
Format format_of(std::string_view topic);

void define_formats_callback();

}  // namespace outbox::topic
