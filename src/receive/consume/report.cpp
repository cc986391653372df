#include "receive/consume/report.hpp"

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

void Report::send_if_due() {
  static pg::Statement select{"SELECT * FROM outbox._offsets_to_report($1)"};
  static pg::Statement note{"SELECT outbox._note_refused_commit($1::uuid, $2)"};
  const auto began = Clock::now();
  if (began < next_) return;
  next_ = began + 1s;
  const std::optional<rd_kafka_resp_err_t> error = committer_.result();
  if (!error) return;
  failures_ = *error ? failures_ + 1 : 0;
  kafka::Committer::Offsets offsets;
  const process::Transaction transaction(true);
  // A change of the coordinator fails a commit or two.
  if (failures_ % 60 == 3) {
    const std::string words =
        std::string(rd_kafka_err2str(*error)) + " (it needs an ACL for Read, and must have no member)";
    pg::call([&] { note(subscription_.version.c_str(), words.c_str()); });
  }
  for (const pg::Row& row : pg::call([this] { return select(subscription_.name.c_str()); }))
    offsets[row.int4(1)] = row.int8(2);
  transaction.commit();
  next_ += 10 * (Clock::now() - began);
  if (offsets.empty() || (offsets == committed_ && failures_ == 0 && began < renew_at_)) return;
  committer_.commit(subscription_.topic, offsets);
  committed_ = std::move(offsets);
  renew_at_ = began + 10min;  // Kafka forgets the offsets of a group without members.
}

}  // namespace outbox::consume
