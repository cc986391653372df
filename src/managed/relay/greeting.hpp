// The first requests of a connection. They refuse a script that is older than this relay, and a pooler in transaction mode,
// before the relay leaves a lock or a timeout in one of its sessions. So the relay that has the source sees no rival in this one.
// No server calls. Owner: a session of Source or of InboxLink.
//
// A pooler shows by a process id of its own making. In transaction mode it either gives one connection several server sessions, or it
// hands the session that was used last to the next client. So behind a pooler the relay asks for the session's process id several times,
// once of them through a second connection.
#pragma once

#include <optional>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Greeting {
 public:
  // The first two outlive the greeting.
  Greeting(const Sockets& sockets, const Options& options, std::chrono::milliseconds timeout)
      : sockets_(sockets), options_(options), timeout_(timeout) {}

  // Takes the place of link.step() until is_done(). Throws Trouble.
  void step(Link& link);
  [[nodiscard]] bool is_done() const { return stage_ == Stage::done; }
  [[nodiscard]] Clock::time_point next(const Link& link) const {
    return second_ ? std::min(link.next(), second_->next()) : link.next();
  }
  [[nodiscard]] const Greeted& found() const { return found_; }

 private:
  enum class Stage : std::uint8_t { first, again, second_connection, last, done };
  void step_second();

  const Sockets& sockets_;
  const Options& options_;
  std::chrono::milliseconds timeout_;
  Stage stage_ = Stage::first;
  std::optional<Link> second_;
  Greeted found_;
};

}  // namespace outbox::relay
