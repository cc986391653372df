// Tells the kind of a schema, which a registry must be given with it, from its text. Plain values.
#pragma once

#include <string>
#include <string_view>

namespace outbox::schema {

// "AVRO", "JSON" or "PROTOBUF". A text that is none of them gets the kind that it resembles, whose parser then explains the mistake.
std::string kind_of(std::string_view text);

}  // namespace outbox::schema
