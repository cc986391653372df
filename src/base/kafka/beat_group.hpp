// The consumer group in which servers leave their beats (heartbeat.hpp). A beat is the metadata of the offset of a topic's
// first partition. Thread: the one that has made it. Each call waits for Kafka, for some seconds at most.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>

#include "base/kafka/committer.hpp"

namespace outbox::kafka {

class BeatGroup {
 public:
  struct Beat {
    std::string text;
    std::int64_t offset = 0;
    bool operator==(const Beat&) const = default;
  };
  using Beats = std::map<std::string, Beat>;  // by topic
  using Topics = std::set<std::string>;

  BeatGroup(const std::vector<Property>& properties, const std::string& group) : client_(properties, group) {}
  [[nodiscard]] bool is_configured() const { return client_.handle() != nullptr; }

  // These return nothing if Kafka does not say, and error() is the reason.
  std::optional<Topics> list_topics();
  std::optional<Beats> read(const Topics& topics);
  std::optional<std::int64_t> end_of(const std::string& topic);
  // False if Kafka has not taken it. A commit has no timeout, so it asks `gives_up` while it waits.
  bool commit(const std::string& topic, const Beat& beat, const std::function<bool()>& gives_up);

  [[nodiscard]] rd_kafka_resp_err_t error() const { return error_; }

 private:
  Committer client_;
  rd_kafka_resp_err_t error_ = RD_KAFKA_RESP_ERR_NO_ERROR;
};

}  // namespace outbox::kafka
