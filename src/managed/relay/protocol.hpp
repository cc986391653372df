// The calls of managed/source/ as requests, and their answers as values. An answer of another shape throws Trouble.
// They need the script of this version or a newer one, which greeting.hpp checks. No server calls.
#pragma once

#include <array>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "managed/relay/link.hpp"

namespace outbox::relay {

using MessageId = std::array<std::uint8_t, 16>;

struct Greeted {
  std::int64_t pid = 0;                // of the session that has answered
  std::optional<std::string> version;  // of the script; empty if that does not name it, and none without a script
  std::string server;                  // tells the running server and the database from any other
};
Request greeting_request();
Greeted read_greeted(const Answer& answer);
// Takes the place of link.step() for a link that has no other request.
std::optional<Greeted> greet(Link& link);

struct Taken {
  std::optional<std::string> other_relay;  // that has the source
  std::int64_t pid = 0;                    // of its session
  std::chrono::milliseconds wait{};        // until the last relay has stopped sending
  bool is_handed_over = false;             // that one has said that it has
};
Request take_request(const std::string& relay, std::chrono::milliseconds timeout);
Taken read_taken(const Answer& answer);

// The rows that are finished in `end` and not in `seen`, as far as their ids are above `after_id`.
struct Window {
  std::string seen;  // empty: all rows
  std::string end;
  std::int64_t after_id = 0;
  std::int64_t last_id = 0;
  bool few = false;
  std::int64_t opened_at = 0;  // TimestampTz, by the source's clock
  std::int64_t span = 0;       // the next measured fetch asks for this many ids; 0: for all that are left
  bool was_awaited = false;    // One wait for the standbys covers all its rows.
  [[nodiscard]] bool is_open() const { return after_id < last_id; }
};
Request window_request(const std::string& relay, const std::string& seen);
// Its answer is a window too. The source waits up to `wait` for one that has rows, and releases scheduled messages meanwhile.
Request await_request(const std::string& relay, const std::string& seen, Clock::duration wait, Clock::duration step);
Window read_window(const Answer& answer, std::string seen);

// The views are of the answer. Nothing in them is checked yet.
struct SourceRow {
  std::int64_t id = 0;
  MessageId message_id{};
  std::int64_t enqueued_at = 0;  // TimestampTz
  bool is_text = false;
  std::string_view topic;
  std::optional<std::string_view> key;
  std::optional<std::string_view> payload;
  std::optional<std::string_view> headers;
  std::optional<std::string_view> dead_reason;
  // Not 0: the row has this many bytes, which no answer can hold. It comes without its headers, and if the rest is still too large,
  // without topic, key and payload.
  std::int64_t excessive_size = 0;
  std::size_t weight_of_headers = 0;  // see json_weight.hpp
  // The row has this id at the source. Another message has it here, so `message_id` is a substitute (known.hpp).
  std::optional<MessageId> taken_id;
  [[nodiscard]] std::size_t size() const {
    return key.value_or("").size() + payload.value_or("").size() + headers.value_or("").size();
  }
};
struct Chunk {
  std::vector<SourceRow> rows;
  std::int64_t reached_id = 0;
  std::int64_t next_span = 0;
};
Request fetch_request(const std::string& relay, const Window& window, bool with_dead);
// The source limits an answer by the column `size` of its rows, which can be far too small, since the owner can write any
// row. This request limits the answer by its real bytes, at some cost to the source.
Request measured_fetch_request(const std::string& relay, const Window& window, bool with_dead);
// Its answer is a chunk too. The ids are ascending.
Request fetch_by_ids_request(const std::string& relay, std::span<const std::int64_t> ids);
Chunk read_chunk(const Answer& answer, const Window& window);

// A small window together with its rows. None if it has to be opened and fetched instead.
Request poll_request(const std::string& relay, const std::string& seen);
std::optional<std::pair<Window, Chunk>> read_polled(const Answer& answer, const std::string& seen);

// A row that the source is to delete, or to note as a dead letter.
struct Settlement {
  std::int64_t id = 0;
  MessageId message_id{};
  std::string dead_reason;  // empty: to be deleted
  bool is_discarded = false;
};
Request settle_request(const std::string& relay, std::vector<Settlement> rows);

// The messages that wait at the source. Both times are TimestampTz, by the source's clock.
struct Count {
  std::int64_t waiting = 0;
  std::int64_t since = 0;  // 0: none waits
  std::int64_t counted_at = 0;
};
Request count_request();
Count read_count(const Answer& answer);

// See table/source/capture/relay.sql. The texts are JSON in UTF-8.
struct CapturedTables {
  std::string digest;
  std::optional<std::string> tables;
  std::int64_t reached = 0;
  std::optional<std::string> problems;
};
Request captures_request(const std::string& relay, const std::string& digest, std::optional<std::int64_t> after,
                         const std::string& news);
CapturedTables read_captures(const Answer& answer);

// The rules of relays, as JSON in UTF-8 (rules_merge.sql).
struct Revision {
  std::string stamp;
  std::string document;
};
// The views are of the answer.
struct SavedRules {
  std::optional<std::string_view> stamp;     // none: the source has no rules
  std::optional<std::string_view> document;  // none: it is the known or the offered one
  std::optional<std::string_view> error;     // why the offer was not stored
};
Request rules_request(const std::string& relay, const std::string& known, std::optional<Revision> offer);
SavedRules read_saved_rules(const Answer& answer);

// Without `changes` the answer has all that the source remembers. Both are JSON (guard.sql).
Request guard_request(const std::string& relay, const std::string& changes);
std::string_view read_guarded(const Answer& answer);

Request hold_request(const std::string& relay, const std::string& ids_by_topic);
Request give_up_request(const std::string& relay);

Request tidy_request(const std::string& relay, bool old_keys);
struct Tidied {
  bool has_released = false;           // scheduled messages
  std::optional<std::string> version;  // of the source's script; it comes with the answer to `old_keys`
  bool has_subscriptions = false;      // This comes with the version.
};
Tidied read_tidied(const Answer& answer);
// Compare a version of the script, such as "1.10", with that of this library.
bool is_newer(const std::string& version);
bool is_older(const std::string& version);

}  // namespace outbox::relay
