// Looks topics up on a thread, with a client of its own. A producer would take half a minute to report the records of an unknown
// topic, and would ask for that topic as long as it lives. Before 2.3 librdkafka has only a blocking call for this question.
#pragma once

#include <atomic>
#include <condition_variable>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "base/net/task.hpp"
#include "base/net/wake.hpp"
#include "send/publish/inquiry.hpp"

namespace outbox::publish {

struct Question {
  std::string topic;
  bool wants_limits = false;
  bool routine = false;   // no record waits for the answer, so Kafka's list of all topics will do
  bool inspects = false;  // see Publisher::inspect()
  std::optional<kafka::Configuration> create_with{};  // if it is missing
  kafka::Configuration if_allowed{};                  // see TopicPlan
};

struct Answer {
  Question question;
  std::optional<TopicMetadata>
      metadata{};  // nullopt: no broker has answered, or the topic of a routine question is not listed
  std::optional<Limits> limits{};
  std::optional<kafka::Creation> creation{};  // Kafka was asked to create it; `metadata` is of before that
  std::int64_t missing_at_ms = 0;             // the wall clock just before that request
  bool lacks_settings = false;                // `creation` is of a second request, without Question::if_allowed
};

using CreateTopics =
    std::function<std::map<std::string, kafka::Creation>(const std::map<std::string, kafka::Configuration>&)>;

// Has the topics created that the answers show to be missing, if their questions ask for that.
void create_missing(std::vector<Answer>& answers, const CreateTopics& create);

struct Answers {
  std::vector<Answer> answers;  // one for each question
  std::vector<ConnectionError> errors;
  std::optional<rd_kafka_resp_err_t> last_request;  // how the newest request has ended; nullopt: there was none
};

// Owner: the publisher, as long as it lives. No call waits for Kafka but the destructor, for a request that is under way.
class Lookups {
 public:
  // A byte is written to `pipe` when there is something to take.
  explicit Lookups(const net::WakePipe& pipe) : pipe_(pipe) {}
  ~Lookups() { stop(); }
  Lookups(const Lookups&) = delete;
  Lookups& operator=(const Lookups&) = delete;

  // As for kafka::Consumer. False: the system has no thread for us.
  bool start(std::vector<kafka::Property> properties, std::vector<kafka::Property> fixed);
  void stop();

  void ask(std::vector<Question> questions);
  // Asks only whether a broker is there.
  void probe();
  // Throws what has ended the thread, since no topic could be opened any more.
  Answers take();

 private:
  void run(Inquiry& inquiry);
  bool wait_for_work(Inquiry& inquiry);
  rd_kafka_resp_err_t answer_from_list(Inquiry& inquiry, std::vector<Answer>& answers);
  rd_kafka_resp_err_t answer_by_name(Inquiry& inquiry, std::vector<Answer>& answers);
  void hand_over(Answers found);

  const net::WakePipe& pipe_;
  std::atomic<bool> stopped_ = false;

  std::mutex mutex_;  // for the four below
  std::condition_variable changed_;
  std::vector<Question> asked_;
  bool probe_ = false;
  Answers answers_;

  // Only the thread uses these two.
  std::vector<Question> new_;
  std::deque<Question> by_name_;

  net::Task<> task_;
};

}  // namespace outbox::publish
