// How outbox.wait_consumed() and marks reach the consumer processes. See wait.sql and marks.hpp.
#pragma once

#include <cstdint>

namespace outbox::consume {

// In shared::Worker::told of a consumer process: a session waits for fresh end offsets.
constexpr std::uint32_t told_of_wait = 16;
// A mark may have to be sent, or has been read.
constexpr std::uint32_t told_of_marks = 32;

void tell_consumers(std::uint32_t of);

}  // namespace outbox::consume
