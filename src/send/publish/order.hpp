// Order per key of one topic, where it takes more than the order in which records are sent: what overtook a record that
// failed, which keys wait for one that was refused, and one record of a key at a time.
#pragma once

#include <cstdint>
#include <functional>
#include <limits>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "send/publish/slots.hpp"

namespace outbox::publish {

struct TextHash {
  using is_transparent = void;
  std::size_t operator()(std::string_view text) const noexcept { return std::hash<std::string_view>{}(text); }
};
template <class Value>
using ByKey = std::unordered_map<std::string, Value, TextHash, std::equal_to<>>;

// How many later records of its key were acknowledged while one that failed had no outcome yet.
class Trails {
 public:
  void failed(std::string_view key);
  void acknowledged(std::string_view key, std::uint64_t ticket);
  // The failed record has its outcome.
  std::uint32_t ended(std::string_view key, std::uint64_t ticket);
  [[nodiscard]] bool empty() const { return trails_.empty(); }

 private:
  struct Trail {
    std::uint32_t open = 0;                   // failed records without an outcome
    std::vector<std::uint64_t> acknowledged;  // since the first of them failed, sorted
  };
  ByKey<Trail> trails_;
};

// Later records of a key are behind the refused one, unless they were submitted after the caller had heard of it.
class BlockedKeys {
 public:
  void block(std::string_view key, std::uint64_t ticket);
  [[nodiscard]] bool behind(const Record& record) const {
    return !keys_.empty() && record.key && is_behind(*record.key, record.ticket);
  }
  // The caller knows of all that were blocked by now. `last`: the newest ticket it has submitted.
  void handed_over(std::uint64_t last);
  // No record older than this one is left.
  void forget_before(std::uint64_t oldest);
  void clear();
  [[nodiscard]] std::size_t size() const { return keys_.size(); }

 private:
  struct Range {
    std::uint64_t after;
    std::uint64_t upto = std::numeric_limits<std::uint64_t>::max();
  };
  [[nodiscard]] bool is_behind(std::string_view key, std::uint64_t ticket) const;
  ByKey<Range> keys_;
  std::vector<std::string> unknown_;  // to the caller
};

// At most one record of a key is on its way: it owns the key. The others queue up, in the order they came.
class StrictKeys {
 public:
  // True: it owns the key. False: it is queued now.
  bool enter(std::string_view key, SlotId id, Slots& slots);
  // When `id` owns the key, it goes to the next in the queue.
  std::optional<SlotId> leave(std::string_view key, SlotId id, Slots& slots);
  // All that are queued, in no order; nobody owns anything any more.
  std::vector<SlotId> disband(Slots& slots);
  [[nodiscard]] bool empty() const { return queues_.empty(); }

 private:
  static constexpr SlotId nobody = std::numeric_limits<SlotId>::max();
  struct Queue {
    SlotId owner = nobody;
    SlotId first = nobody;
    SlotId last = nobody;
  };
  ByKey<Queue> queues_;
};

// The order of keys in one topic.
struct KeyOrder {
  StrictKeys strict;
  BlockedKeys blocked;
  std::size_t prune_at = 1000;  // that many blocked keys are looked through for those no longer of use
  bool blocking = false;        // on the publisher's list of topics with blocked keys
  Trails trails;
};

}  // namespace outbox::publish
