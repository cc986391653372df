// Commits offsets under a consumer group without joining it. Kafka allows that while the group has no member.
#pragma once

#include <map>
#include <optional>

#include "base/kafka/consumer.hpp"

namespace outbox::kafka {

// Thread: the one that has made it. No call waits for Kafka but the destructor, for a commit that is under way.
class Committer {
 public:
  using Offsets = std::map<std::int32_t, std::int64_t>;  // by partition

  Committer(const std::vector<Property>& properties, const std::string& group);

  // One at a time: result() must have ended the last one.
  void commit(const std::string& topic, const Offsets& offsets);
  // Of the last commit. Nothing while that is under way.
  std::optional<rd_kafka_resp_err_t> result();

 private:
  Consumer consumer_;
  QueueHandle results_;
  std::optional<rd_kafka_resp_err_t> result_ = RD_KAFKA_RESP_ERR_NO_ERROR;
};

}  // namespace outbox::kafka
