// Gets the questions for lookups, and has missing topics created as the caller plans it.
//
// A broker with auto.create.topics.enable creates a topic with its own defaults as soon as a client asks for it, and librdkafka allows or
// forbids that only for a whole client. So no producer allows it, and a topic that we create is looked up by a second client that does not
// either. That one has a thread of its own, so other topics do not wait while hundreds are created.
//
// The plan is asked for before each lookup, and not kept in a cache: a transaction can capture a table and write to it, and its messages
// can be read before the news of the capture has arrived.
#pragma once

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "send/publish/lookups.hpp"
#include "send/publish/topic.hpp"

namespace outbox::publish {

// Owner: the publisher, as long as it lives.
class Creator {
 public:
  Creator(const Settings& settings, Topics& topics, Lookups& ordinary, const net::WakePipe& pipe)
      : settings_(settings), topics_(topics), ordinary_(ordinary), own_(pipe) {}

  // False: the system has no thread for us.
  bool start() { return own_.start(settings_.properties, {{"allow.auto.create.topics", "false"}}); }
  Lookups& lookups() { return own_; }

  void ask(std::vector<Question> questions, Clock::time_point now);
  // True: the topic is missing, but is about to appear.
  bool on_answer(Topic& topic, const Answer& answer);

  // See Publisher.
  [[nodiscard]] std::vector<std::string> unplanned() const;
  void plan(const std::map<std::string, TopicPlan>& plans, bool may_create, Clock::time_point now);
  std::vector<Finding> take_findings() { return std::exchange(findings_, {}); }

 private:
  const Settings& settings_;
  Topics& topics_;
  Lookups& ordinary_;
  Lookups own_;
  bool may_create_ = true;
  std::vector<Question> unplanned_;
  std::vector<Finding> findings_;
};

}  // namespace outbox::publish
