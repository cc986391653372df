// Tells the publishers which missing topics to create, has them inspect the topics of captured tables, and stores what they find
// (write/topic/create.sql). Owner: Worker. C++ code, outside of transactions.
#pragma once

#include <chrono>
#include <map>
#include <string>
#include <vector>

#include "send/deliver/kafka_servers.hpp"
#include "write/log/situation.hpp"

namespace outbox::deliver {

class TopicPlans {
 public:
  using Clock = std::chrono::steady_clock;
  TopicPlans(const log::Situation& situation, const KafkaServers& servers, bool is_first_worker)
      : situation_(situation), servers_(servers), is_first_worker_(is_first_worker) {}

  // After a look at the catalogs: captures and rules may have changed. `anew`: so has a publisher.
  void reloaded(bool anew);
  // Before the publishers are polled, and after it.
  void inspect_if_due();
  void answer();
  [[nodiscard]] Clock::time_point next() const { return is_wanted_ ? not_before_ : Clock::time_point::max(); }

 private:
  struct Inspected {
    std::string rule;  // its server and what it is created with
    Clock::time_point again_at;
  };
  void plan(publish::Publisher& publisher) const;
  void store_findings();

  const log::Situation& situation_;
  const KafkaServers& servers_;
  const bool is_first_worker_;
  bool is_wanted_ = false;
  Clock::time_point not_before_{};
  std::map<std::string, Inspected> inspected_;
  std::vector<publish::Finding> findings_;  // they stay here if their transaction fails
};

}  // namespace outbox::deliver
