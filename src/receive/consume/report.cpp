#include "receive/consume/report.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

bool Report::is_due() {
  if (Clock::now() < next_) return false;
  next_ = Clock::now() + 1s;
  const std::optional<rd_kafka_resp_err_t> error = committer_.result();
  if (!error) return false;
  failures_ = *error ? failures_ + 1 : 0;
  refusal_.clear();
  // A change of the coordinator fails a commit or two.
  if (failures_ % 60 == 3)
    refusal_ = std::string(rd_kafka_err2str(*error)) + " (it needs an ACL for Read, and must have no member)";
  return true;
}

void Report::commit(kafka::Committer::Offsets offsets, Clock::duration took) {
  next_ += 10 * took;
  if (offsets.empty() || (offsets == committed_ && failures_ == 0 && Clock::now() < renew_at_)) return;
  committer_.commit(subscription_.topic, offsets);
  committed_ = std::move(offsets);
  renew_at_ = Clock::now() + 10min;  // Kafka forgets the offsets of a group without members.
}

}  // namespace outbox::consume
