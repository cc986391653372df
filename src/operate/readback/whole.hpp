// Whole records as bytes, for a queue or a temporary file. Plain values.
//
// A record is a head and then its key, its payload, and the name and the value of each header. Each of those begins with its size as an
// int32, which is -1 for null.
#pragma once

#include <string>
#include <vector>

#include "base/kafka/fetcher.hpp"

namespace outbox::readback {

void append_whole(const kafka::Record& record, std::string& to);
// The records point into the bytes.
std::vector<kafka::Record> records_in(std::string_view bytes);

}  // namespace outbox::readback
