// The rules of this relay, and the source in which they are saved, the *keeper*. rules_merge.sql does the work, and this
// class says when. Its requests go through the keeper's session, and need no lease. Owner: the process; it outlives the
// sources. C++ code, outside of a transaction.
#pragma once

#include <map>
#include <set>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Rules {
 public:
  // In a transaction, whenever a rule may have changed.
  void reload();

  [[nodiscard]] const std::string& version() const { return version_; }
  [[nodiscard]] const std::string& keeper() const { return keeper_; }  // empty: the rules are not saved
  // Schemas and formats apply when a message is fetched, so no source is fetched from before the rules are loaded.
  [[nodiscard]] bool allow_fetching() const { return keeper_.empty() || (is_loaded_ && !are_unreadable_); }
  // Whether the keeper was asked for a newer revision since then, or is away. If not, it will be asked.
  bool are_fresh_since(Clock::time_point time);

  // How many of the saved rules this relay cannot use. outbox._unusable_rules lists them with their reasons.
  [[nodiscard]] std::size_t unusable() const { return unusable_; }
  // The first of them, and why.
  [[nodiscard]] const std::string& first_unusable() const { return first_unusable_; }
  // Whether the topic must stay at the sources for one of them. This may also be asked in a transaction.
  bool is_awaited_by(std::string_view topic);
  // Tries them again from time to time, since the relay may have got what it lacked.
  void retry_unusable();

  // A resume is not passed on before the sources have noted the withdrawals that came before it.
  [[nodiscard]] Clock::time_point changed_at() const { return changed_at_; }
  [[nodiscard]] bool has_withdrawals_from(const std::string& source) const { return withdrawn_from_.contains(source); }
  void confirm_withdrawals();

  // For the log of a relay that stops.
  void warn_unless_saved() const;

  // For the session of the keeper.
  void begin_session();
  void lose_keeper() { is_keeper_away_ = true; }
  void look_soon() { look_at_ = {}; }
  // The state of the keeper has changed, and may now allow to save what the files of outbox-relay have changed.
  void look_if_files_wait() {
    if (holds_files_) look_soon();
  }
  [[nodiscard]] Clock::time_point next() const { return look_at_; }
  Request request(const std::string& relay);
  // Throws Trouble if the saved rules cannot be read.
  void take(const Answer& answer, Clock::time_point asked_at);

 private:
  void count_unusable();

  std::string keeper_;
  std::string version_;        // of outbox._rule_version
  std::string noted_version_;  // the last one whose withdrawals are confirmed
  Clock::time_point changed_at_{};
  std::set<std::string> withdrawn_from_;
  bool is_loaded_ = false;
  bool are_unreadable_ = false;
  bool is_keeper_away_ = false;
  bool holds_files_ = false;

  std::size_t unusable_ = 0;
  std::string first_unusable_;
  std::map<std::string, bool, std::less<>> awaits_;  // by topic: the answers of is_awaited_by() since the last change
  Clock::time_point retry_at_{};

  std::string known_;  // the stamp of the revision that the keeper had last
  std::optional<Revision> offer_;
  Clock::time_point look_at_{};
  Clock::time_point looked_at_{};
};

}  // namespace outbox::relay
