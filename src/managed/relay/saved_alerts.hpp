// The open alerts of relays are saved in the keeper, so that each id that was posted gets its end although its relay is gone.
// saved_alerts.sql does the work, and this class says when. Owner: a session of Source. Each call is made outside of a
// transaction.
#pragma once

#include "managed/relay/definition.hpp"

namespace outbox::relay {

class SavedAlerts {
 public:
  // `source` outlives them.
  explicit SavedAlerts(const Definition& source) : source_(source) {}

  [[nodiscard]] Clock::time_point next() const { return next_; }
  void save_soon() { next_ = must_ask_at_ = {}; }
  // Whether this relay has taken over the alerts of those that are gone. If not, it does from the next request on.
  bool have_been_inherited();

  // None while no relay has an alert, except now and then to learn of a new one.
  std::optional<Request> request();
  void take(const Answer& answer);

 private:
  const Definition& source_;
  std::string saved_ = "{}";  // the last answer
  bool inherits_ = false;
  bool has_asked_to_inherit_ = false;
  Clock::time_point next_{};
  Clock::time_point must_ask_at_{};
};

}  // namespace outbox::relay
