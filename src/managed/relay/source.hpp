// One source in the hands of the relay process: it connects, takes the source, and then fetches rows and tells the source which ones to
// forget, one request at a time. After any trouble it begins anew, from all rows. Owner: the process. C++ code.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "base/process/retry.hpp"
#include "base/shared/sources.hpp"
#include "managed/relay/address_check.hpp"
#include "managed/relay/append.hpp"
#include "managed/relay/captures.hpp"
#include "managed/relay/definition.hpp"
#include "managed/relay/greeting.hpp"
#include "managed/relay/guard.hpp"
#include "managed/relay/holds.hpp"
#include "managed/relay/meeting.hpp"
#include "managed/relay/outstanding.hpp"
#include "managed/relay/rules.hpp"
#include "managed/relay/saved_alerts.hpp"
#include "managed/relay/settled_letters.hpp"
#include "managed/relay/standbys.hpp"

namespace outbox::relay {

class Source {
 public:
  // `entry` is removed with the source. The last two outlive it.
  Source(Definition wanted, shared::Source* entry, const Sockets& sockets, Rules& rules);
  ~Source();
  Source(const Source&) = delete;
  Source& operator=(const Source&) = delete;

  const Definition definition;

  // An error of this source does not leave the call.
  void turn(const Limits& limits);
  [[nodiscard]] Clock::time_point next() const;
  [[nodiscard]] std::size_t slow() const { return session_ ? session_->outstanding.slow() : 0; }
  // An operator may have changed a rule, or withdrawn messages.
  void look_again();
  // The time between two polls while messages come; zero: the usual one.
  void set_busy_interval(Clock::duration interval) { busy_interval_ = interval; }
  // Those that came before the last change of the rules.
  [[nodiscard]] bool has_noted_withdrawals() const;

  // handover.cpp. The process is to end: nothing more is fetched, and the turns go on until has_left().
  void begin_leaving();
  // `is_quiet`: whether no worker has anything that can still reach Kafka. It is asked once the lease has ended.
  void leave_after_settling(bool (*is_quiet)());
  [[nodiscard]] bool has_left() const;

 private:
  enum class Call : std::uint8_t {
    none,
    rules,
    meet,
    alerts,
    take,
    count,
    guard,
    hold,
    window,
    await,
    poll,
    fetch,
    fetch_in_vain,
    fetch_released,
    standbys,
    settle,
    tidy,
    captures,
    give_up
  };
  struct Yielding {
    Shortfall shortfall;
    Clock::time_point since;
  };
  // Ends the session, and with it the lock on the source.
  struct StoodBack : Trouble {
    explicit StoodBack(const Shortfall& shortfall) : Trouble(shortfall.code, shortfall.reason) {
      if (shortfall.is_bar()) state = shared::SourceState::awaiting_adoption;
      if (code == Code::starting) state = shared::SourceState::connecting;
    }
    shared::SourceState state = shared::SourceState::waiting;
  };
  // Rows that wait for the standbys. Any other request could outdate them, so after a moment they are dropped, and fetched again later.
  struct Unreplicated {
    Answer answer;  // has the bytes of the chunk
    Chunk chunk;
    Clock::time_point asked_at;
    Clock::time_point kept_until;
  };
  // All that ends with a connection.
  struct Session {
    Session(const Sockets& sockets, const Definition& source, std::chrono::milliseconds timeout,
            Meeting::Memory& memory)
        : link(sockets, *source.options, timeout),
          greeting(sockets, *source.options, timeout),
          address(sockets, *source.options, timeout),
          standbys(sockets, *source.options, timeout),
          meeting(source, memory),
          alerts(source),
          guard(source.name, source.relay) {}
    Link link;
    Greeting greeting;
    AddressCheck address;
    Standbys standbys;
    std::optional<Unreplicated> unreplicated;
    Call call = Call::none;
    Clock::time_point asked_at;
    std::optional<Clock::time_point> locked_at;  // since when no other relay can take the source
    bool is_with_other_relay = false;
    Meeting meeting;
    SavedAlerts alerts;
    bool may_take = false;                                   // A meeting has found no reason against the next attempt.
    std::optional<Clock::time_point> free_since;             // No other relay has had the source since then.
    std::map<std::int64_t, Clock::time_point> fitter_since;  // by the process ids of their sessions
    std::optional<Yielding> yielding;
    std::int64_t first_id = 0;  // of the lease; 0: the source is not taken yet
    std::string version;        // of the source's script; it may be updated while the connection lasts
    Window window;
    bool is_rescan = false;
    bool is_release = false;                      // the present or the next window brings rows that were held
    std::vector<std::int64_t> before_release;     // Outstanding::source_ids() when that window began
    std::vector<BlockedKeys::Row> released;       // by the end of a block; they were asked for since the last window
    std::optional<Clock::time_point> scanned_at;  // when the first window has ended
    std::optional<OutstandingRow> awaited;        // see append.hpp
    std::int64_t clock_ahead = 0;                 // by how much the source's clock is, in microseconds
    Outstanding outstanding;
    Guard guard;
    Holds holds;
    SettledLetters settled_letters;
    Clock::time_point ask_at{};     // for the source, a window, or more of it
    Clock::time_point poll_from{};  // A poll has found its window too large, or a held topic.
    Clock::time_point settled_at{};
    Clock::time_point tidy_at{};
    Clock::time_point old_keys_at{};
    Clock::time_point rescan_at{};
    Clock::time_point fetched_at = Clock::now();  // a new row
    Clock::time_point began = Clock::now();
  };
  struct Leaving {
    bool (*is_quiet)() = nullptr;  // null: the workers may still be at work
    Clock::time_point settles_since{};
    bool is_over = false;
  };

  // source.cpp
  void work(Session& session);
  void ask(Session& session);
  bool ask_for_rules(Session& session);
  bool ask_for_others(Session& session);
  void ask_for_source(Session& session);
  bool tell_source(Session& session);
  [[nodiscard]] bool gathers_settled(const Session& session, bool fetches) const;
  void settle_under_lease(Session& session);
  static void send(Session& session, Call call, const Request& request);
  void take(Session& session, Answer answer);
  void take_tidied(Session& session, const Tidied& tidied);
  void back_off(Code code, const std::string& reason, shared::SourceState state = shared::SourceState::backing_off);
  [[nodiscard]] bool keeps_rules() const { return rules_.keeper() == definition.name; }
  [[nodiscard]] bool awaits_rules() const { return !keeps_rules() && !rules_.allow_fetching(); }
  [[nodiscard]] bool saves_alerts(const Session& session) const { return keeps_rules() && session.meeting.is_set_up(); }

  // windows.cpp
  [[nodiscard]] bool may_fetch(const Session& session) const;
  void fetch(Session& session);
  void ask_for_window(Session& session);
  [[nodiscard]] Clock::duration longest_wait(const Session& session) const;
  static Clock::duration poll_interval(const Session& session);
  [[nodiscard]] bool may_poll(const Session& session) const;
  [[nodiscard]] Clock::duration round_interval(const Session& session) const;
  void take_polled(Session& session, Answer answer);
  void take_rows(Session& session, Chunk chunk, Answer answer);
  bool ask_for_standbys(Session& session);
  void take_window(Session& session, Window window);
  void take_chunk(Session& session, Chunk chunk);
  bool ask_for_released(Session& session);
  void take_released(Session& session, Chunk chunk);
  bool must_fetch_again(Session& session, const Chunk& chunk);
  Appending::Result append(Session& session, Chunk& chunk, std::function<bool(const SourceRow&)> is_outstanding);
  bool leaves_at_source(Session& session, const SourceRow& row, bool needs_room) const;
  void end_window(Session& session);

  // handover.cpp
  void take_source(Session& session, const Taken& taken);
  void begin_fetching(Session& session);
  void take_refusal(Session& session, const Taken& taken);
  [[nodiscard]] Clock::duration take_interval() const;
  bool give_up_if_settled(Session& session);

  // yield.cpp
  void take_meeting(Session& session);
  [[nodiscard]] std::optional<Shortfall> reason_to_leave_free(const Session& session) const;
  void show_waiting(const Session& session, const Shortfall& shortfall);
  void watch_fitter(Session& session);
  void yield_if_settled(Session& session);

  // status.cpp
  void take_count(const Session& session, const Count& count);
  void delay_count(const Session& session, bool was_refused);
  void note_subscriptions(bool has_any);
  void set_running(const Session& session);
  void set_state(shared::SourceState state, Code code, const std::string& reason);
  [[nodiscard]] static std::int64_t oldest_fetched(const Session& session);
  [[nodiscard]] bool is_behind(const Session& session) const;
  void show();

  shared::Source* entry_;
  const Sockets& sockets_;
  Rules& rules_;
  std::chrono::milliseconds timeout_;
  Clock::time_point added_at_ = Clock::now();
  Meeting::Memory memory_;
  Shortfall last_shortfall_;  // beside the other relays
  std::unique_ptr<Session> session_;
  process::Retry connect_{std::chrono::milliseconds(250), std::chrono::seconds(5)};
  Limits limits_;
  Clock::duration busy_interval_{};
  bool measures_ = false;                  // a fetch has failed, perhaps because of rows that are larger than they say
  std::optional<bool> has_subscriptions_;  // as this process has noted it
  Captures captures_{definition.name, 4 * timeout_};
  std::optional<Leaving> leaving_;
  Clock::time_point count_at_{};
  Count stalled_;  // the count since which nothing has left, and its time by this server's clock
  shared::SourceStatus status_{};
  std::deque<std::pair<Clock::time_point, std::int64_t>> counts_;  // of fetched rows, once a second
};

}  // namespace outbox::relay
