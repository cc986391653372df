// How outbox.wait_consumed() reaches the consumer processes. See wait.sql.
#pragma once

#include <cstdint>

namespace outbox::consume {

// In shared::Worker::told of a consumer process: a session waits for fresh end offsets.
constexpr std::uint32_t told_of_wait = 16;

}  // namespace outbox::consume
