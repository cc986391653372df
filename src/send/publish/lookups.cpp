#include "send/publish/lookups.hpp"

#include <algorithm>
#include <iterator>
#include <system_error>
#include <utility>

namespace outbox::publish {

namespace {

template <class From, class To>
void move_all(From& from, To& to) {
  std::ranges::move(from, std::back_inserter(to));
  from.clear();
}

void add_limits(Inquiry& inquiry, std::vector<Answer>& answers) {
  std::vector<std::string> names;
  for (const Answer& answer : answers)
    if (answer.question.wants_limits && answer.metadata && answer.metadata->error == RD_KAFKA_RESP_ERR_NO_ERROR)
      names.push_back(answer.question.topic);
  const auto limits = inquiry.read_limits(names);
  for (Answer& answer : answers)
    if (const auto found = limits.find(answer.question.topic); found != limits.end()) answer.limits = found->second;
}

// Apache Kafka answers INVALID_CONFIG, or POLICY_VIOLATION for a policy of its operator. Other brokers are less exact.
bool may_be_for_a_setting(rd_kafka_resp_err_t error) {
  return error == RD_KAFKA_RESP_ERR_INVALID_CONFIG || error == RD_KAFKA_RESP_ERR_POLICY_VIOLATION ||
         error == RD_KAFKA_RESP_ERR_INVALID_REQUEST || error == RD_KAFKA_RESP_ERR_UNKNOWN;
}

void request_creation(const std::vector<Answer*>& missing, const CreateTopics& create) {
  if (missing.empty()) return;
  std::map<std::string, kafka::Configuration> topics;
  for (const Answer* answer : missing) {
    const Question& question = answer->question;
    kafka::Configuration& settings = topics[question.topic] = question.create_with.value_or(kafka::Configuration{});
    if (!answer->lacks_settings) settings.insert(question.if_allowed.begin(), question.if_allowed.end());
  }
  const auto results = create(topics);
  for (Answer* answer : missing) answer->creation = results.at(answer->question.topic);
}

}  // namespace

void create_missing(std::vector<Answer>& answers, const CreateTopics& create) {
  const std::int64_t now_ms = wall_clock_ms();
  std::vector<Answer*> missing;
  for (Answer& answer : answers) {
    const bool is_missing = answer.metadata && answer.metadata->error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    if (!is_missing || !answer.question.create_with) continue;
    answer.missing_at_ms = now_ms;
    missing.push_back(&answer);
  }
  request_creation(missing, create);
  std::vector<Answer*> refused;
  for (Answer* answer : missing) {
    if (answer->question.if_allowed.empty() || !answer->creation || !may_be_for_a_setting(answer->creation->error))
      continue;
    answer->lacks_settings = true;
    refused.push_back(answer);
  }
  request_creation(refused, create);
}

bool Lookups::start(std::vector<kafka::Property> properties, std::vector<kafka::Property> fixed) {
  try {
    task_ = net::Task<>(
        [this, properties = std::move(properties), fixed = std::move(fixed)]() mutable {
          Inquiry inquiry(std::move(properties), std::move(fixed), stopped_);
          run(inquiry);
        },
        pipe_.write_end());
  } catch (const std::system_error&) {
    return false;
  }
  return true;
}

void Lookups::stop() {
  const std::scoped_lock lock(mutex_);
  stopped_ = true;
  changed_.notify_one();
}

void Lookups::ask(std::vector<Question> questions) {
  const std::scoped_lock lock(mutex_);
  move_all(questions, asked_);
  changed_.notify_one();
}

void Lookups::probe() {
  const std::scoped_lock lock(mutex_);
  probe_ = true;
  changed_.notify_one();
}

Answers Lookups::take() {
  if (task_.has_ended()) task_.take();
  const std::scoped_lock lock(mutex_);
  return std::exchange(answers_, {});
}

void Lookups::run(Inquiry& inquiry) {
  constexpr std::size_t worth_a_list = 100;
  while (wait_for_work(inquiry)) {
    Answers found;
    inquiry.take_errors();  // errors since the last request say nothing about the present
    found.last_request =
        new_.size() > worth_a_list ? answer_from_list(inquiry, found.answers) : answer_by_name(inquiry, found.answers);
    add_limits(inquiry, found.answers);
    create_missing(found.answers, [&inquiry](const auto& topics) { return inquiry.create(topics); });
    if (found.last_request != RD_KAFKA_RESP_ERR_NO_ERROR) found.errors = inquiry.take_errors();
    hand_over(std::move(found));
  }
}

// False: stopped.
bool Lookups::wait_for_work(Inquiry& inquiry) {
  constexpr std::chrono::seconds idle{6};  // longer than the pause between two lookups of a missing topic
  const auto has_work = [this] { return stopped_ || probe_ || !asked_.empty() || !by_name_.empty(); };
  std::unique_lock lock(mutex_);
  const bool is_idle = inquiry.is_open() && !changed_.wait_for(lock, idle, has_work);
  lock.unlock();
  inquiry.close_if_worn(is_idle);
  lock.lock();
  changed_.wait(lock, has_work);
  probe_ = false;
  move_all(asked_, new_);
  return !stopped_;
}

// librdkafka sends a request of its own for each new name, so one list is cheaper than hundreds of names, and topics that exist do
// not wait behind missing ones. An unlisted topic may be hidden from this client, or be created when it is asked for by name.
rd_kafka_resp_err_t Lookups::answer_from_list(Inquiry& inquiry, std::vector<Answer>& answers) {
  const Metadata all = inquiry.list_all();
  for (Question& question : std::exchange(new_, {})) {
    if (const auto found = all.topics.find(question.topic); found != all.topics.end())
      answers.push_back({std::move(question), found->second});
    else if (question.routine && !question.create_with)
      answers.push_back({std::move(question)});
    else
      by_name_.push_back(std::move(question));
  }
  return all.error;
}

rd_kafka_resp_err_t Lookups::answer_by_name(Inquiry& inquiry, std::vector<Answer>& answers) {
  constexpr std::size_t most_at_once = 200;
  move_all(new_, by_name_);
  std::vector<std::string> names;
  for (; !by_name_.empty() && names.size() < most_at_once; by_name_.pop_front()) {
    names.push_back(by_name_.front().topic);
    answers.push_back({std::move(by_name_.front())});
  }
  const Metadata named = inquiry.by_name(names);
  for (Answer& answer : answers)
    if (const auto found = named.topics.find(answer.question.topic); found != named.topics.end())
      answer.metadata = found->second;
  return named.error;
}

void Lookups::hand_over(Answers found) {
  const std::scoped_lock lock(mutex_);
  move_all(found.answers, answers_.answers);
  answers_.errors = std::move(found.errors);
  answers_.last_request = found.last_request;
  pipe_.wake();
}

}  // namespace outbox::publish
