// The guard: the source remembers which kinds of rules its topics had, and this relay does not fetch a topic for which it
// lacks one (guard.sql). A source learns only of the topics that it has itself. Owner: a session of Source. Each call is
// made outside of a transaction.
#pragma once

#include <set>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Guard {
 public:
  // Both outlive the guard.
  Guard(const std::string& source, const std::string& relay) : source_(source), relay_(relay) {}

  [[nodiscard]] bool lacks_rule_for(std::string_view topic) const { return lacking_.contains(topic); }
  void note_topics(std::span<const SourceRow> rows);
  // An operator may have ended the wait of a topic.
  void review_lacking() { to_review_.insert(lacking_.begin(), lacking_.end()); }

  // `version`: of the rules. `is_noted`: the source has noted the withdrawals that came before that version.
  // The first request asks what the source remembers. None if the source need not be told anything.
  std::optional<Request> request(const std::string& version, bool is_noted);
  void take(const Answer& answer);

 private:
  using Topics = std::set<std::string, std::less<>>;

  const std::string& source_;
  const std::string& relay_;
  bool is_loaded_ = false;
  std::pair<std::string, bool> reviewed_;  // the arguments of the last request()
  Topics topics_;
  Topics to_review_;
  Topics lacking_;
};

}  // namespace outbox::relay
