// A proxy or a Service may come to lead to a restored database while the old one stays up. A connection that lasts does
// not notice. So a relay that has had nothing to fetch for a while opens a second one, and asks which server that has
// reached. No server calls. Owner: a session of Source.
#pragma once

#include <optional>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class AddressCheck {
 public:
  // The first two outlive the check.
  AddressCheck(const Sockets& sockets, const Options& options, std::chrono::milliseconds timeout)
      : sockets_(sockets), options_(options), timeout_(timeout) {}

  void postpone() { due_at_ = Clock::now() + std::min<Clock::duration>(6 * timeout_, std::chrono::minutes(1)); }
  [[nodiscard]] Clock::time_point next() const { return link_ ? link_->next() : due_at_; }

  // `server`: that of the session. Throws Trouble if the address leads to another one.
  void step(const std::string& server) {
    if (!link_ && Clock::now() < due_at_) return;
    std::optional<Greeted> greeted;
    try {
      if (!link_) link_.emplace(sockets_, options_, timeout_);
      greeted = greet(*link_);
      if (!greeted) return;
    } catch (const Trouble&) {
      greeted.reset();  // A pool or a role may be limited to one session.
    }
    link_.reset();
    postpone();
    if (greeted && greeted->server != server)
      throw Trouble(Code::source_unreachable, "its address now leads to another server or database");
  }

 private:
  const Sockets& sockets_;
  const Options& options_;
  std::chrono::milliseconds timeout_;
  std::optional<Link> link_;
  Clock::time_point due_at_ = Clock::time_point::max();
};

}  // namespace outbox::relay
