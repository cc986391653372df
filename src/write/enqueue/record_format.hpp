// The record format is stamped into the headers of a message's row when it enters the log, and send/claim/ makes the record from the
// row alone. If the worker asked for the topic's format instead, a change of that format would keep the check after a crash and
// outbox.verify() from recognising earlier records. Server code.
#pragma once

#include <optional>

#include "base/kafka/header_names.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::enqueue {

// A producer may give these. The log has them as plain numbers, and they are not sent.
constexpr std::string_view partition_header = "outbox-partition";
constexpr std::string_view timestamp_header = "outbox-timestamp";
// A row has this stamp where its topic's format differs from the default, and likewise kafka::partitioner_header.
constexpr std::string_view id_header_stamp = "outbox-id-header";

// Refuses an illegal partition or time, and turns legal ones into plain numbers.
Field with_plain_placement(Field headers);
Field without_placement(Field headers);
// The value of such a header in the log. nullopt: it is no plain number, which only a change by hand can cause.
std::optional<int64> plain_number(const JsonbValue& value);

// The headers of a message with the constant ones of its topic.
Field with_constant_headers(const Message& message);
// Frees such a result. A relay checks thousands of messages in one memory context.
void release_headers(Field all, const Message& message);
// The headers for the row of the log. A message that is sent again loses its earlier stamps, and keeps its other headers.
Field with_format(const Message& message);

}  // namespace outbox::enqueue
