#include "send/publish/stuck.hpp"

namespace outbox::publish {

void StuckWatch::acknowledged(const Partition& partition, std::uint64_t send_number, Clock::time_point now) {
  if (partition.checks_unanswered > checks / 2) queue_moves_until_ = now + timeout_ / 2;
  if (now - last_acknowledged_ > timeout_ / 2) acknowledging_since_ = now;
  last_acknowledged_ = now;
  answering_since_.reset();
  newest_acknowledged_ = std::max(newest_acknowledged_, send_number);
}

void StuckWatch::looked_up(bool answered, Clock::time_point now) {
  if (!answered) answering_since_.reset();
  if (answered && !answering_since_) answering_since_ = now;
}

std::vector<Partition*> StuckWatch::check(Topics& topics, Lookups& lookups, bool excused, Clock::time_point now) {
  next_check_ = now + timeout_ / checks;
  if (excused) return {};
  std::vector<Partition*> unanswered;
  topics.for_each([&](Topic& topic) {
    for (Partition& partition : topic.partitions) {
      partition.checks_unanswered = partition.in_flight > 0 ? partition.checks_unanswered + 1 : 0;
      const bool waits_its_turn = partition.has_leader && now < queue_moves_until_;
      if (partition.checks_unanswered > checks && !waits_its_turn) unanswered.push_back(&partition);
    }
  });
  const bool others_go_on = now - acknowledging_since_ >= timeout_ && now - last_acknowledged_ <= timeout_ / 2;
  if (others_go_on) return unanswered;
  if (now - last_acknowledged_ >= timeout_ / checks) lookups.probe();
  const bool brokers_answer = answering_since_ && now - *answering_since_ >= timeout_;
  // If the newest records get no answer either, replicas may be missing everywhere.
  const auto is_newest = [this](const Partition* partition) { return partition->awaited_send > newest_acknowledged_; };
  if (!brokers_answer || std::ranges::any_of(unanswered, is_newest)) return {};
  return unanswered;
}

}  // namespace outbox::publish
