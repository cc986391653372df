// What is asked of Kafka for missing topics, and asked again after a refusal.
#include <gtest/gtest.h>

#include "send/publish/lookups.hpp"

namespace outbox::publish {
namespace {

using Request = std::map<std::string, kafka::Configuration>;

class TopicCreation : public testing::Test {
 protected:
  void add_missing(const char* topic, kafka::Configuration settings, kafka::Configuration if_allowed) {
    Answer& answer = answers.emplace_back(Answer{{topic}});
    answer.metadata.emplace().error = RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    answer.question.create_with = std::move(settings);
    answer.question.if_allowed = std::move(if_allowed);
  }

  // The broker refuses each topic that has a setting with the value "bad", and names that setting.
  void create_with_refusal(rd_kafka_resp_err_t error) {
    create_missing(answers, [&](const Request& request) {
      requests.push_back(request);
      std::map<std::string, kafka::Creation> results;
      for (const auto& [topic, settings] : request) {
        results[topic] = {};
        for (const auto& [name, value] : settings)
          if (value == "bad") results[topic] = {error, name};
      }
      return results;
    });
  }

  [[nodiscard]] kafka::Creation creation(std::size_t i) const {
    return answers[i].creation.value_or(kafka::Creation{RD_KAFKA_RESP_ERR__FAIL});
  }

  std::vector<Answer> answers;
  std::vector<Request> requests;
};

TEST_F(TopicCreation, OnlyARefusedTopicIsAskedForAgainAndOnlyWithoutOurSettings) {
  add_missing("refused", {{"asked", "1"}}, {{"ours", "bad"}});
  add_missing("taken", {}, {{"ours", "1"}});
  create_with_refusal(RD_KAFKA_RESP_ERR_INVALID_CONFIG);
  ASSERT_EQ(requests.size(), 2U);
  EXPECT_EQ(requests[1], (Request{{"refused", {{"asked", "1"}}}}));
  EXPECT_FALSE(creation(0).error || creation(1).error);
  EXPECT_TRUE(answers[0].lacks_settings);
  EXPECT_FALSE(answers[1].lacks_settings);
}

TEST_F(TopicCreation, ARefusalThatLastsNamesWhatTheUserHasAskedFor) {
  add_missing("both", {{"asked", "bad"}}, {{"ours", "bad"}});
  add_missing("own", {{"asked", "bad"}}, {});
  create_with_refusal(RD_KAFKA_RESP_ERR_POLICY_VIOLATION);
  ASSERT_EQ(requests.size(), 2U);
  EXPECT_EQ(requests[1], (Request{{"both", {{"asked", "bad"}}}}));
  EXPECT_EQ(creation(0).words, "asked");
  EXPECT_EQ(creation(1).words, "asked");
}

TEST_F(TopicCreation, ATimeoutOrAMissingRightCostsNoSetting) {
  add_missing("t", {}, {{"ours", "bad"}});
  create_with_refusal(RD_KAFKA_RESP_ERR__TIMED_OUT);
  create_with_refusal(RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED);
  EXPECT_EQ(requests.size(), 2U);
  EXPECT_FALSE(answers[0].lacks_settings);
}

}  // namespace
}  // namespace outbox::publish
