// The rows of a source that were fetched and are still there, until the source may forget them. Owner: Source; it lasts for one lease.
// C++ code.
//
// Most messages are published a moment later, which the cursors of the lanes tell. Those that are parked or dead, or were fetched under an
// earlier lease, are *slow*: they are looked up by their message ids, in rounds. A key's rows leave the source oldest first, since a relay
// that begins anew sends what is left: so a row behind a slow one of its key is slow, too. A dead letter stays at the source with a note,
// by which another relay knows not to send it, and then keeps no row behind it.
#pragma once

#include <deque>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "managed/relay/blocked_keys.hpp"
#include "managed/relay/protocol.hpp"
#include "managed/relay/room.hpp"
#include "send/message/state.hpp"

namespace outbox::relay {

inline std::uint64_t hash_of_topic(std::string_view topic) { return std::hash<std::string_view>{}(topic); }
// Of topic and key; 0: it has no key.
inline std::uint64_t hash_of_key(const SourceRow& row) {
  return row.key ? (hash_of_topic(row.topic) * 31 + std::hash<std::string_view>{}(*row.key)) | 1U : 0;
}

struct OutstandingRow {
  std::int64_t source_id = 0;
  MessageId message_id{};
  MessageId id_at_source{};      // another one if message_id is a substitute
  std::int64_t enqueued_at = 0;  // TimestampTz, by the source's clock
  std::uint64_t key = 0;         // hash_of_key()
  std::uint64_t topic = 0;       // hash_of_topic()
  std::uint32_t bytes = 0;       // on the relay's disk
  bool is_noted_dead = false;
  bool is_noted_blocking = false;
  bool is_done = false;  // it only waits for earlier rows of its key
  // See give_back.cpp.
  bool stays_parked = false;
  bool is_given_back = false;

  [[nodiscard]] BlockedKeys::Row as_blocked() const { return {source_id, key, enqueued_at}; }
  // The key among whose rows it leaves the source in order, or 0.
  [[nodiscard]] std::uint64_t key_in_order() const { return is_noted_dead ? 0 : key; }
};
OutstandingRow outstanding_of(const SourceRow& row);

// With the place of its row in the log.
struct Appended : OutstandingRow {
  std::int64_t id = 0;
  std::uint64_t xid = 0;
  std::int32_t segment = 0;
  std::int32_t lane = 0;
};

struct Known;

class Outstanding {
 public:
  void add(const Appended& row);
  void add_slow(const OutstandingRow& row);

  // In a transaction. Throws Trouble if the relay does not have a message any more.
  void poll(const message::Progress& progress);
  [[nodiscard]] Clock::time_point next_poll() const;
  // The oldest of the rows that the source can be told about.
  std::vector<Settlement> take_settled();
  [[nodiscard]] std::size_t settled() const { return settled_.size(); }
  // The source has been told about those that were taken.
  void confirm_settled();

  // Asks for a round that begins after now.
  void look_soon() { is_round_wanted_ = true; }
  [[nodiscard]] bool has_unconfirmed_round() const { return unconfirmed_.has_value(); }
  // The source has been told what had become of the rows by this time: the beginning of a round.
  [[nodiscard]] Clock::time_point noted_until() const { return noted_until_; }
  // Whether the last round has met a dead letter that was resent, and is not published yet.
  [[nodiscard]] bool awaits_resent() const { return awaits_resent_; }
  [[nodiscard]] bool is_all_settled() const { return slow_.empty() && !unconfirmed_; }

  // While Kafka is away the backlog stays at the source.
  [[nodiscard]] bool has_room(const Limits& limits) const;
  [[nodiscard]] const Room& room() const { return room_; }
  BlockedKeys& blocked() { return blocked_; }
  [[nodiscard]] const BlockedKeys& blocked() const { return blocked_; }
  void before_fetching(const Limits& limits) { room_.forget_growth_unless_full(limits); }
  // give_back.cpp. Each call is at most one transaction. The counts are stored between two windows, if they have changed.
  void store_blocked(const std::string& source);
  [[nodiscard]] bool should_give_back(const Limits& limits) const;
  void give_back(const std::string& source);
  // The ids that they have at the source, in ascending order.
  [[nodiscard]] std::vector<std::int64_t> source_ids() const;
  [[nodiscard]] std::size_t slow() const { return slow_.size(); }
  [[nodiscard]] std::size_t pending() const { return appended_.size() + slow_.size() - noted_dead_; }
  // enqueued_at of the oldest pending one; 0: there is none.
  [[nodiscard]] std::int64_t oldest() const;

 private:
  void poll_appended(const message::Progress& progress, const std::unordered_set<std::int64_t>& withdrawn);
  [[nodiscard]] Clock::time_point next_round() const;
  void look_up_slow();
  bool stays_slow(OutstandingRow& row, const Known& known);
  void end_round();
  void note_dead(OutstandingRow& row, const Known& known);
  void release_key(const OutstandingRow& row);
  std::vector<OutstandingRow*> last_behind_letters();

  std::vector<Appended> appended_;
  std::size_t bytes_ = 0;
  std::deque<OutstandingRow> slow_;
  std::unordered_map<std::uint64_t, std::uint32_t> slow_keys_;  // how many rows each has
  std::size_t noted_dead_ = 0;
  std::int64_t oldest_slow_ = 0;
  Room room_;
  BlockedKeys blocked_;
  bool may_give_back_ = false;
  Clock::time_point store_blocked_at_{};
  std::deque<Settlement> settled_;
  std::size_t taken_ = 0;      // of all settlements so far
  std::size_t confirmed_ = 0;  // of those

  // A round moves the rows that stay to the front of slow_.
  struct Round {
    std::optional<Clock::time_point> began;
    std::size_t read = 0;
    std::size_t kept = 0;
    std::unordered_set<std::uint64_t> staying_keys;
    BlockedKeys::Letters blocking;
    std::int64_t oldest = 0;
    bool awaits_resent = false;
    Clock::duration took{};
  } round_;
  // A round that has ended, until the source has been told of so many settlements.
  struct Unconfirmed {
    Clock::time_point began;
    std::size_t settlements;
  };
  std::optional<Unconfirmed> unconfirmed_;
  Clock::time_point noted_until_{};
  bool awaits_resent_ = false;
  bool is_round_wanted_ = false;
  Clock::time_point round_at_{};
  Clock::time_point rested_at_{};  // no round begins earlier, even if it is wanted
  Clock::time_point poll_at_{};
};

}  // namespace outbox::relay
