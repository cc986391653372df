// The upkeep of a source's answers and outcomes (managed/source/ack/relay.sql). Owner: one session of an InboxLink. No server calls.
//
// This is receive/ack/read_answers.hpp across two machines. Their clocks differ, so a question to Kafka is dated with the last time that
// the source has told. That time lies before the question, so nobody becomes late too soon. The source itself checks that it has reached
// the ends, since it may have lost a batch.
#pragma once

#include <utility>

#include "managed/relay/inbox/protocol.hpp"
#include "receive/ack/outcome/pace.hpp"

namespace outbox::relay {

class SourceAnswers {
 public:
  [[nodiscard]] SourceTime source_time() const { return last_.moment; }
  [[nodiscard]] Clock::time_point next() const { return pace_.next(); }

  // The awaited ends stay until they are reached, since newer ones could run ahead of a busy topic for ever.
  void note_ends(AnswerEnds ends) {
    if (!awaited_ || awaited_->version != ends.version || awaited_->offsets == "[]") awaited_ = std::move(ends);
  }

  [[nodiscard]] Request request(const std::string& address) const {
    return answers_request(address, awaited_, last_.read_until);
  }

  void take(const TendedAnswers& tended, Clock::duration took) {
    last_ = tended;
    if (awaited_ && awaited_->asked_after == tended.read_until) awaited_.reset();
    tended.rows ? pace_.note_round(*tended.rows, took) : pace_.rest(std::chrono::seconds(2));
  }

 private:
  consume::OutcomePace pace_;
  std::optional<AnswerEnds> awaited_;
  TendedAnswers last_;
};

}  // namespace outbox::relay
