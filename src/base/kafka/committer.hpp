// Commits offsets under a consumer group without joining it. Kafka allows that while the group has no member.
#pragma once

#include <map>
#include <memory>
#include <optional>

#include "base/kafka/consumer.hpp"

namespace outbox::kafka {

// Thread: the one that has made it. No call waits for Kafka.
class Committer {
 public:
  using Offsets = std::map<std::int32_t, std::int64_t>;  // by partition

  Committer(const std::vector<Property>& properties, const std::string& group);
  ~Committer();
  Committer(const Committer&) = delete;
  Committer& operator=(const Committer&) = delete;

  // One at a time: result() must have ended the last one.
  void commit(const std::string& topic, const Offsets& offsets, const std::string& metadata = {});
  // Of the last commit. Nothing while that is under way.
  std::optional<rd_kafka_resp_err_t> result();
  // Whether Kafka has refused to name the group's coordinator, up to the last result(). A commit only times out then.
  [[nodiscard]] bool is_group_refused() const { return is_group_refused_; }
  [[nodiscard]] rd_kafka_t* handle() const { return consumer_->handle(); }

 private:
  std::unique_ptr<Consumer> consumer_;
  QueueHandle results_;
  std::optional<rd_kafka_resp_err_t> result_ = RD_KAFKA_RESP_ERR_NO_ERROR;
  bool is_group_refused_ = false;
};

}  // namespace outbox::kafka
