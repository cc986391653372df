#include "receive/ack/outcome/outcomes.hpp"

#include "base/process/transaction.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

void Outcomes::turn(ReadAnswers& answers) {
  static pg::Statement tend{"SELECT outbox._tend_outcomes($1)"};
  const auto began = Clock::now();
  if (began < next()) return;
  const process::Transaction transaction(true);
  const pg::Value read_until = answers.until();
  const std::int32_t rows = pg::call([&] { return tend(read_until)[0].int4(1); });
  transaction.commit();
  pace_.note_round(rows, Clock::now() - began);
  if (look_at_ <= began) look_at_inboxes();
}

void Outcomes::look_at_inboxes() {
  static pg::Statement look{"SELECT outbox._look_at_outcome_inboxes()"};
  const auto began = Clock::now();
  const process::Transaction transaction(true);
  const bool is_unattended = pg::call([] { return look()[0].boolean(1); });
  transaction.commit();
  if (is_unattended) tell_of_failure();
  look_at_ = Clock::now() + std::clamp<Clock::duration>(50 * (Clock::now() - began), 1s, 30s);
}

}  // namespace outbox::consume
