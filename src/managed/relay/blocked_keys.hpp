// The keys of a source that wait for a dead letter. Their later rows stay at the source, so a busy key does not fill the relay.
// Owner: Outstanding. No server calls.
//
// A window brings each row once, and the relay drops those that are behind a letter, but keeps their ids. When the block
// has ended, it fetches them by these ids, and the key's new rows queue behind them until then. So the end of a block costs
// the same whatever waits for other keys, and the source needs no index on keys. The letter's note at the source says that
// it blocks, so another relay finds the block in its first window.
//
// Keys are known by their hashes. One that collides only waits for another's letter, and is counted there.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <span>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <vector>

namespace outbox::relay {

// The beginning of the note of a dead letter that blocks its key.
constexpr std::string_view blocking_note = "blocks its key; ";

class BlockedKeys {
 public:
  struct Letter {
    std::int64_t source_id = 0;
    std::array<std::uint8_t, 16> message_id{};
  };
  using Letters = std::unordered_map<std::uint64_t, Letter>;  // the first one of each key
  struct Row {
    std::int64_t id = 0;  // at the source
    std::uint64_t key = 0;
    std::int64_t enqueued_at = 0;
  };
  struct Count {
    Letter letter;
    std::int64_t rows = 0;
  };

  // `most_ids`: of all sources of the process. Further rows are only counted, and come again with a window of all rows.
  explicit BlockedKeys(std::size_t most_ids = 8'000'000) : most_ids_(most_ids) {}
  ~BlockedKeys() { clear(); }
  BlockedKeys(const BlockedKeys&) = delete;
  BlockedKeys& operator=(const BlockedKeys&) = delete;

  void add(std::uint64_t key, const Letter& letter);
  // These are all that still block.
  void keep_only(const Letters& letters);
  [[nodiscard]] bool empty() const { return by_key_.empty(); }
  [[nodiscard]] bool is_behind_letter(const Row& row) const;
  // Remembers the row if it must wait, for a letter or for earlier rows that have.
  bool leaves(const Row& row);

  [[nodiscard]] bool has_rows_to_release() const { return !releasing_.empty(); }
  // The first rows of the keys whose block has ended, by ascending id.
  [[nodiscard]] std::vector<Row> next_to_release(std::size_t most) const;
  // They were fetched, or are no longer at the source.
  void release(std::span<const Row> rows);

  [[nodiscard]] bool has_left_rows() const { return rows_ > 0; }
  // `is_release`: the next window brings the rows of a held topic again, and only an id tells that one was counted.
  [[nodiscard]] bool needs_all_rows(bool is_release) const {
    return has_freed_unlisted_ || (is_release && rows_ > ids_);
  }
  // Before a window that has all rows.
  void clear();
  // No later than enqueued_at of the oldest row that was left; 0: there is none.
  [[nodiscard]] std::int64_t oldest() const;

  // For alerts and withdrawals.
  [[nodiscard]] std::vector<Count> counts() const;
  void note_stored();
  // The stored counts have other letters, or only other numbers.
  [[nodiscard]] bool is_unstored() const { return is_unstored_; }
  [[nodiscard]] bool has_new_counts() const { return rows_ != stored_rows_; }

 private:
  struct Block {
    Letter letter;
    bool is_over = false;
    std::deque<std::int64_t> ids{};  // ascending
    std::size_t unlisted = 0;        // further rows
    std::int64_t oldest = 0;

    [[nodiscard]] std::size_t rows() const { return ids.size() + unlisted; }
    [[nodiscard]] bool blocks(std::int64_t id) const { return !is_over && id > letter.source_id; }
  };
  using ByKey = std::unordered_map<std::uint64_t, Block>;
  // After a change of its letter or its first id. Returns the next block.
  ByKey::iterator review(ByKey::iterator at);

  static inline std::size_t ids_of_process_ = 0;
  std::size_t most_ids_;
  ByKey by_key_;
  std::unordered_set<std::uint64_t> releasing_;  // the keys whose first row may go
  std::size_t rows_ = 0;
  std::size_t ids_ = 0;
  bool has_freed_unlisted_ = false;
  bool is_unstored_ = true;  // The table may have those of an earlier session.
  std::size_t stored_rows_ = 0;
};

}  // namespace outbox::relay
