// Compares the messages of a topic with its records, in bounded memory. C++ code, in a transaction.
//
// Both sides are sorted by message id, so that each message meets the records with its id. Those with a key are then sorted by key
// and by the order of publishing, which shows records that have passed each other, and absent ones that compaction may have removed.
#pragma once

#include <cstdint>
#include <cstring>
#include <tuple>
#include <vector>

#include "operate/readback/item.hpp"
#include "operate/readback/sorter.hpp"

namespace outbox::verify {

using readback::Item;

struct Faults {
  static constexpr std::size_t most_ids = 10;
  std::int64_t count = 0;
  std::vector<message::Uuid> ids;

  void add(const message::Uuid& id) {
    ++count;
    if (ids.size() < most_ids && (ids.empty() || ids.back() != id)) ids.push_back(id);
  }
};

struct Verdict {
  std::int64_t published = 0;
  std::int64_t found = 0;
  std::int64_t expired = 0;
  std::int64_t foreign_records = 0;
  Faults missing;
  Faults repeated;
  Faults out_of_order;
  Faults changed;
};

class Comparison {
 public:
  explicit Comparison(bool compacted) : compacted_(compacted) {}

  void add(const Item& item);
  // `first_offsets`: by partition, after the records were read.
  Verdict finish(std::vector<std::int64_t> first_offsets);

 private:
  struct Keyed {
    enum class Kind : std::uint8_t {
      replaces,
      found,
      absent
    };  // a record or a tombstone replaces earlier ones of its key
    std::uint64_t key;
    std::uint64_t rank;
    std::int64_t offset;
    message::Uuid id;
    Kind kind;
    bool operator<(const Keyed& other) const {
      return std::tie(key, kind, rank) < std::tie(other.key, other.kind, other.rank);
    }
  };
  struct Message {
    Item item;
    bool has_record = false;
  };

  void take(const Item& item);
  void take_record(const Item& record);
  void end_of_id();
  [[nodiscard]] bool has_expired(const Item& message) const;
  void judge_absent(const Item& message);
  void judge_keys();

  bool compacted_;
  std::vector<std::int64_t> first_offsets_;
  readback::Sorter<Item> by_id_;
  readback::Sorter<Keyed> by_key_;
  message::Uuid id_{};
  std::vector<Message> messages_;   // with the present id: the original, resent ones and replayed copies
  std::int64_t other_records_ = 0;  // with that id and another content
  Verdict verdict_;
};

}  // namespace outbox::verify
