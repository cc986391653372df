// What a batch needs of a mirror, which is built on subscriptions and so stands above this folder. C++ code.
#pragma once

#include <chrono>
#include <memory>
#include <span>

#include "base/kafka/fetcher.hpp"
#include "receive/call/handler.hpp"

namespace outbox::consume {

// Lifetime: one transaction, which holds the lock of the subscription.
class TableWriter {
 public:
  struct Limits {
    int timeout_ms = 0;                 // of a try; 0: the session's own holds
    std::chrono::milliseconds batch{};  // after this time no further try begins
    bool has_registry = true;
  };
  struct Applied {
    std::size_t done = 0;  // how many of the first records were written or are dead
    std::size_t dead = 0;
    bool has_stopped = false;         // the next record has stopped the subscription
    bool awaits_description = false;  // the next record has come before the news of a migration
  };

  virtual ~TableWriter() = default;
  virtual Applied apply(std::span<const kafka::Record* const> records) = 0;
  // Returns how many dead records it has written.
  virtual std::size_t retry_dead() = 0;
};

// It is set when the library is loaded.
inline std::unique_ptr<TableWriter> (*open_table_writer)(const char* subscription, const Handler&, TableWriter::Limits);

}  // namespace outbox::consume
