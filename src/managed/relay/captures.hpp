// The captured tables of a source. The relay asks for them now and then, and stores the answer. So the worker creates
// their topics, and their problems become alerts. Each call is made outside of a transaction.
#pragma once

#include <set>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Captures {
 public:
  // `pause`: between two looks at all tables.
  Captures(std::string source, Clock::duration pause) : source_(std::move(source)), pause_(pause) {}

  [[nodiscard]] bool is_due() const {
    return rested_at_ <= Clock::now() && (!unknown_.empty() || look_at_ <= Clock::now());
  }
  [[nodiscard]] Clock::time_point rested_at() const { return rested_at_; }
  // It does nothing after a request that has failed.
  void look_now() {
    if (!is_unanswered_) look_at_ = {};
  }
  // The source may have been restored. Then it has forgotten our news, and the follower must know of it first.
  void begin_session() {
    told_.clear();
    if (is_followed_) look_now();
  }
  // A row may be the first of a table that was just captured. It must wait for the answer, or a broker could create the topic first.
  bool must_ask_before(std::span<const SourceRow> rows);
  Request request(const std::string& relay);
  void take(const Answer& answer, Clock::duration took);

 private:
  std::string source_;
  Clock::duration pause_;
  Clock::time_point look_at_{};
  Clock::time_point rested_at_{};             // from storing the last answer
  Clock::time_point busy_until_{};            // of the follower
  std::set<std::string, std::less<>> known_;  // topics that are captured, or were not when we asked
  std::set<std::string, std::less<>> unknown_;
  std::string digest_;
  std::string news_;  // of the last request
  std::string told_;  // of the last request that was answered
  std::int64_t reached_ = 0;
  bool looks_ = false;
  bool is_followed_ = false;
  bool is_unanswered_ = false;
};

}  // namespace outbox::relay
