// Keeps the rows of a window back until the standbys of the source have their commits, so that a failover loses no row of a
// message that is in Kafka. The source says with the rows that it has standbys, and is then asked until they are far enough
// (source/standbys.sql).
//
// A role without rights can learn how far a synchronous standby is only from a commit that waits for it. That wait has no limit and
// would cost the lease, so it has a connection of its own. No server calls. Owner: a session of Source.
#pragma once

#include <optional>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Standbys {
 public:
  struct Shown {
    Code code;
    std::string reason;
    bool waits = false;
  };

  // The first two outlive it.
  Standbys(const Sockets& sockets, const Options& options, std::chrono::milliseconds timeout)
      : sockets_(sockets), options_(options), timeout_(timeout) {}

  // For the rows that the session has just fetched.
  void begin_waiting();
  [[nodiscard]] bool is_waiting() const { return since_.has_value(); }
  // Without rows. The time for which a standby is awaited begins when it is found gone.
  void look_soon() { look_at_ = {}; }
  void stop_looking() { look_at_ = Clock::time_point::max(); }

  // The requests on the session's own link.
  [[nodiscard]] Clock::time_point look_at() const { return look_at_; }
  [[nodiscard]] static Request request(const std::string& relay);
  void take(const Answer& answer);

  // Goes on with the second connection. `server`: that of the session.
  void step(const std::string& server);
  [[nodiscard]] Clock::time_point next_step() const;

  // For operators: a wait of more than a second, an unseen standby, or that messages are published without one.
  [[nodiscard]] std::optional<Shown> shown() const;

 private:
  enum class Verdict : std::uint8_t { safe, synchronous, behind, awaited, gone, unseen };
  [[nodiscard]] bool needs_commit() const { return is_waiting() && has_looked_ && verdict_ == Verdict::synchronous; }
  void step_link(Link& link, const std::string& server);

  const Sockets& sockets_;
  const Options& options_;
  std::chrono::milliseconds timeout_;
  std::optional<Clock::time_point> since_;
  Clock::time_point look_at_ = Clock::time_point::max();
  Verdict verdict_ = Verdict::safe;
  std::string owner_;        // of the source, with a blank before it, if the verdict is `unseen`
  bool has_looked_ = false;  // in this wait

  std::optional<Link> link_;
  bool is_greeted_ = false;
  bool has_committed_ = false;  // The request under way was sent in this wait. An earlier one proves nothing.
  Clock::time_point connect_at_{};
  std::string trouble_;  // of the link
};

}  // namespace outbox::relay
