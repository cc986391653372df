// A record of Kafka as values of SQL.
#pragma once

#include <array>

#include "base/kafka/fetcher.hpp"
#include "base/pg/sql.hpp"

namespace outbox::consume {

// Server code. Topic, partition, offset, key, payload, headers and timestamp.
std::array<pg::Value, 7> arguments_of(const std::string& topic, const kafka::Record& record);
// Server code.
pg::Value bytea_of(std::optional<std::string_view> bytes);

// The last header `id`; empty where there is none, or one that is too long for an index.
std::string_view id_of(const kafka::Record& record);

// The record's header traceparent as a jsonb object; 0 if it has none.
Datum trace_of(const kafka::Record& record);

}  // namespace outbox::consume
