// One source in the hands of the relay process: it connects, takes the source, and then fetches rows and tells the source which ones to
// forget, one request at a time. After any trouble it begins anew, from all rows. Owner: the process. C++ code.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "base/process/retry.hpp"
#include "base/shared/sources.hpp"
#include "managed/relay/captures.hpp"
#include "managed/relay/greeting.hpp"
#include "managed/relay/outstanding.hpp"

namespace outbox::relay {

struct Definition {
  std::string name;
  std::string relay;               // tells this relay from any other, for the source
  std::optional<Options> options;  // none: its foreign server is gone
  int timeout_ms = 0;
  std::string added_in;  // the transaction of the last outbox.add_source(): each call makes a new connection
  bool operator==(const Definition&) const = default;
};

class Source {
 public:
  // `entry` is removed with the source.
  Source(Definition wanted, shared::Source* entry, const Sockets& sockets);
  ~Source();
  Source(const Source&) = delete;
  Source& operator=(const Source&) = delete;

  const Definition definition;

  // `may_grow`: the process has memory for more slow rows. An error of this source does not leave the call.
  void turn(bool may_grow);
  [[nodiscard]] Clock::time_point next() const;
  [[nodiscard]] std::size_t slow() const { return session_ ? session_->outstanding.slow() : 0; }

 private:
  enum class Call : std::uint8_t { none, take, count, window, await, fetch, fetch_in_vain, settle, tidy, captures };
  // All that ends with a connection.
  struct Session {
    Session(const Sockets& sockets, const Options& options, std::chrono::milliseconds timeout)
        : link(sockets, options, timeout), greeting(sockets, options, timeout) {}
    Link link;
    Greeting greeting;
    Call call = Call::none;
    Clock::time_point asked_at;
    std::int64_t first_id = 0;  // of the lease; 0: the source is not taken yet
    std::string version;        // of the source's script; empty: 0.3, or not asked for yet
    Window window;
    bool is_rescan = false;
    std::optional<OutstandingRow> awaited;  // see append.hpp
    std::int64_t clock_ahead = 0;           // by how much the source's clock is, in microseconds
    Outstanding outstanding;
    Clock::time_point ask_at{};  // for the source, a window, or more of it
    Clock::time_point tidy_at{};
    Clock::time_point old_keys_at{};
    Clock::time_point rescan_at{};
    Clock::time_point fetched_at = Clock::now();  // a new row
    Clock::time_point began = Clock::now();
  };

  void work(Session& session);
  void ask(Session& session);
  void ask_for_window(Session& session);
  void settle_under_lease(Session& session);
  static Clock::duration poll_interval(const Session& session);
  static void send(Session& session, Call call, const Request& request);
  [[nodiscard]] bool may_fetch(const Session& session) const { return may_grow_ && session.outstanding.has_room(); }
  // A script may be updated while the connection lasts.
  [[nodiscard]] static bool can_watch(const Session& session) {
    return session.greeting.can_watch() || !session.version.empty();
  }
  void take(Session& session, const Answer& answer);
  void take_source(Session& session, const Taken& taken);
  void take_count(const Session& session, const std::optional<Count>& count);
  void delay_count(const Session& session, bool was_refused);
  void take_window(Session& session, const Answer& answer);
  void take_chunk(Session& session, const Answer& answer);
  void back_off(Code code, const std::string& reason);
  void set_running(const Session& session);
  void set_state(shared::SourceState state, Code code, const std::string& reason);
  [[nodiscard]] static std::int64_t oldest_fetched(const Session& session);
  void show();

  shared::Source* entry_;
  const Sockets& sockets_;
  std::chrono::milliseconds timeout_;
  std::unique_ptr<Session> session_;
  process::Retry connect_{std::chrono::milliseconds(250), std::chrono::seconds(5)};
  bool may_grow_ = true;
  bool measures_ = false;  // a fetch has failed, perhaps because of rows that are larger than they say
  Captures captures_{definition.name, 4 * timeout_};
  Clock::time_point count_at_{};
  Count stalled_;  // the count since which nothing has left, and its time by this server's clock
  shared::SourceStatus status_{};
  std::deque<std::pair<Clock::time_point, std::int64_t>> counts_;  // of fetched rows, once a second
};

}  // namespace outbox::relay
