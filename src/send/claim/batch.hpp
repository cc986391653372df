// Messages read from the log, with the memory they stand in. Plain values: no server header, no librdkafka.
#pragma once

#include <array>
#include <chrono>
#include <cstdint>
#include <memory>
#include <vector>

#include "send/claim/arena.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::claim {

// Where a record comes from and what became of it.
struct Origin {
  std::int64_t id = 0;
  std::uint64_t xid = 0;
  std::int64_t enqueued_at = 0;  // TimestampTz
  std::array<std::uint8_t, 16> message_id{};
  std::int32_t segment = 0;
  std::uint32_t bytes = 0;  // key and payload
  std::uint32_t window = 0;
  const char* source = nullptr;            // from which a relay has fetched it; in the batch's arena
  const char* source_of_letter = nullptr;  // the same for a resent dead letter, once its batch is cleared

  enum class Fate : std::uint8_t { open, published, dead, parked, lapsed, withdrawn };
  Fate fate = Fate::open;
  bool is_resent = false;
  std::int32_t partition = -1;
  std::int64_t offset = -1;
};

// Owner: the worker. Lives until the last of its records was taken into a lane's progress.
struct Batch {
  Arena arena;
  std::vector<publish::Header> headers;   // of all records, one after another
  std::vector<std::size_t> header_begin;  // where each record's begin
  std::vector<publish::Record> records;
  std::vector<Origin> origins;       // parallel to records
  std::vector<std::uint32_t> order;  // indexes of the records in the order of their tickets; empty: as they stand
  std::uint64_t first_ticket = 0;
  std::int64_t committed_from = 0;  // TimestampTz: none of its messages was committed earlier
  std::int32_t lane = 0;
  bool again = false;              // of parked messages, not of a window
  std::uint64_t wal_position = 0;  // the commits of its messages are on disk, before this position; 0: not known yet
  std::chrono::steady_clock::time_point wal_position_noted_at{};
  bool cleared = false;     // the standbys have these commits, and what Kafka has already is left out
  bool is_checked = false;  // for withdrawn messages, since the pauses were read
  bool any_acknowledged = false;
  std::size_t submitted = 0;
  std::size_t passed = 0;  // records taken into progress
  std::size_t copied = 0;  // bytes of keys and headers, of which librdkafka makes a copy; it makes none of a payload

  // The memory that its messages take, here and in librdkafka. A read ends by this figure.
  [[nodiscard]] std::size_t cost() const {
    return arena.bytes() + bytes_of([](const auto& list) { return list.size(); }) + cost_of_sending();
  }
  // The same with what is allocated and not used. The bound of the worker's memory counts this figure.
  [[nodiscard]] std::size_t allocated() const {
    constexpr std::size_t of_allocator = 256;  // for the blocks of a small batch
    return sizeof(Batch) + of_allocator + arena.allocated() +
           bytes_of([](const auto& list) { return list.capacity(); }) + cost_of_sending();
  }
  [[nodiscard]] std::size_t index_of(std::uint64_t ticket) const {
    return order.empty() ? ticket - first_ticket : order[ticket - first_ticket];
  }
  [[nodiscard]] bool done() const { return passed == records.size(); }

  void reserve(std::size_t messages) {
    headers.reserve(messages);
    header_begin.reserve(messages);
    records.reserve(messages);
    origins.reserve(messages);
  }
  // Frees what a larger batch has left behind. That moves the records and the headers.
  void release_unused() {
    arena.release_unused();
    const auto fit = [](auto& list) {
      if (list.capacity() > 2 * list.size()) list.shrink_to_fit();
    };
    fit(headers);
    fit(header_begin);
    fit(records);
    fit(origins);
    if (order.capacity() > 2 * records.size()) order.shrink_to_fit();
  }
  // As new, but with the memory.
  void clear() {
    arena.clear();
    headers.clear();
    header_begin.clear();
    records.clear();
    origins.clear();
    order.clear();
    again = cleared = is_checked = any_acknowledged = false;
    wal_position = 0;
    submitted = passed = copied = 0;
    committed_from = 0;
  }

 private:
  template <class Count>
  [[nodiscard]] std::size_t bytes_of(Count count) const {
    return count(headers) * sizeof(publish::Header) + count(header_begin) * sizeof(std::size_t) +
           count(records) * sizeof(publish::Record) + count(origins) * sizeof(Origin) +
           count(order) * sizeof(std::uint32_t);
  }
  // In the publisher and in librdkafka.
  [[nodiscard]] std::size_t cost_of_sending() const {
    constexpr std::size_t each_header = 60;
    constexpr std::size_t each_record = 400;
    return copied + headers.size() * each_header + records.size() * each_record;
  }
};

// Finished batches, whose memory the next ones use.
class SpareBatches {
 public:
  std::unique_ptr<Batch> take() {
    if (batches_.empty()) return std::make_unique<Batch>();
    std::unique_ptr<Batch> batch = std::move(batches_.back());
    batches_.pop_back();
    return batch;
  }
  void put(std::unique_ptr<Batch> batch) {
    constexpr std::size_t most = 32;  // more than are on their way in a rush, whose reports come in bursts
    if (batches_.size() == most) return;
    batch->clear();
    batches_.push_back(std::move(batch));
  }
  [[nodiscard]] bool empty() const { return batches_.empty(); }
  // Frees batches until the rest takes no more than `room`.
  void keep_within(std::size_t room) {
    std::size_t allocated = 0;
    for (const auto& batch : batches_) allocated += batch->allocated();
    for (; allocated > room; batches_.pop_back()) allocated -= batches_.back()->allocated();
  }
  void clear() { batches_ = std::vector<std::unique_ptr<Batch>>(); }

 private:
  std::vector<std::unique_ptr<Batch>> batches_;
};

struct Budget {
  std::size_t messages = 2'000;  // what was read is still in the processor's cache when it is handed to librdkafka
  std::size_t cost = 8 * 1024 * 1024;
};

}  // namespace outbox::claim
