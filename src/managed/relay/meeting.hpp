// How relays learn of each other. They meet only in the source, where each one shows its fitness (fitness.hpp) as advisory
// locks. Those end with the session. A *meeting* is up to three requests in a row: for the subscribed
// topics, to be admitted (source/admit.sql), and to show this relay's locks and read those of the others.
// Owner: a session of Source. Each call is made outside of a transaction.
#pragma once

#include <optional>

#include "managed/relay/definition.hpp"
#include "managed/relay/fitness.hpp"
#include "managed/relay/rules.hpp"

namespace outbox::relay {

class Meeting {
 public:
  // State that is kept across reconnects. A free source does not list its topics.
  struct Memory {
    std::map<std::int32_t, std::string> unreadable;
    std::int32_t cluster = 0;  // the source's; 0: it has none
    bool is_copy = false;
  };

  // Both outlive the meeting.
  Meeting(const Definition& source, Memory& memory) : source_(source), memory_(memory) {}

  [[nodiscard]] Clock::time_point next() const { return next_; }
  // The next meeting is at once, and only about the locks unless the rest is due.
  void meet_briefly() { next_ = {}; }
  // Which relay has the source, and whether that is this session. True if that is news, and so calls for a whole meeting.
  bool note_holder(const std::string& name, bool is_this_session);
  void note_fetching();

  // The source shows some codes of its relays.
  void note_code(Code code);

  // None if the meeting is over.
  std::optional<Request> request(const Rules& rules);
  // True if the meeting is over.
  bool take(const Answer& answer);

  // The results of the last meeting.
  [[nodiscard]] const Fitness& own() const { return own_; }
  [[nodiscard]] const std::string& holder_name() const { return holder_name_; }
  // Null unless another session has the source.
  [[nodiscard]] const Peer* holder() const;
  // By the process ids of their sessions.
  [[nodiscard]] std::map<std::int64_t, Peer> fitter() const;
  // The relay's role may not read pg_locks or pg_stat_activity, and so sees no other relay.
  [[nodiscard]] bool is_blind() const { return is_blind_; }
  [[nodiscard]] bool has_found_topics() const { return has_found_topics_; }
  // Whether the session has its search_path and its timeouts.
  [[nodiscard]] bool is_set_up() const { return is_set_up_; }

 private:
  enum class Step : std::uint8_t { none, session, topics, admission, locks };
  using Locks = std::set<std::pair<std::int32_t, std::int32_t>>;

  [[nodiscard]] Step next_step() const;
  [[nodiscard]] bool is_unrivalled() const { return is_fetching_ && own_.has_top_rank(); }
  void rank();
  void finish();
  [[nodiscard]] Locks own_locks() const;
  Request locks_request();
  void take_topics(const Answer& answer);
  void take_locks(const Answer& answer);

  const Definition& source_;
  Memory& memory_;
  Step step_ = Step::none;  // of the last request of this meeting
  Clock::time_point next_{};
  Clock::time_point whole_at_{};
  bool is_whole_ = true;

  bool is_set_up_ = false;
  bool is_blind_ = false;
  bool may_show_ = false;  // This relay knows the topics, or cannot ask for them.
  bool has_source_ = false;
  bool is_fetching_ = false;
  std::string holder_name_;
  bool has_found_topics_ = false;
  std::int32_t reached_ = 0;                   // the key of this relay's cluster
  std::optional<std::int32_t> admitted_with_;  // the same at the last admission, unless it has begun to fetch since
  std::int32_t code_ = 0;

  Fitness own_;
  Locks shown_;
  std::map<std::int64_t, Peer> peers_;
};

}  // namespace outbox::relay
