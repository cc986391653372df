// Reads the messages of one topic from the log, each with its receipt. C++ code, in a transaction, as the extension's owner.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/pg/postgres.hpp"
#include "operate/verify/compare.hpp"

namespace outbox::verify {

struct Scope {
  std::string topic;
  TimestampTz since;
  TimestampTz until;
  TimestampTz receipts_before;  // a message with a later receipt does not count as published
};

// Gets the number of messages that were read so far.
using Progress = std::function<void(std::int64_t)>;

// With a snapshot of its own, which is newer than the caller's.
void scan_log(const Scope& scope, const std::function<void(const Item&)>& take, const Progress& progress);

}  // namespace outbox::verify
