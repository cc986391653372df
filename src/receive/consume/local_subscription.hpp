// A subscription of this database: hands its records to batches. The tables say everything that lasts (position.sql, batch.sql). C++ code.
#pragma once

#include "base/process/retry.hpp"
#include "receive/call/batch.hpp"
#include "receive/consume/report.hpp"
#include "receive/consume/subscription.hpp"
#include "receive/fetch/gaps.hpp"
#include "receive/fetch/schemas.hpp"

namespace outbox::consume {

class LocalSubscription final : public Subscription {
 public:
  LocalSubscription(Definition wanted, std::shared_ptr<kafka::AskingClient> client, int wake_fd)
      : Subscription(std::move(wanted), std::move(client), wake_fd),
        schemas_(definition),
        gaps_(definition),
        inbox_(definition.ordering == Ordering::partition ? nullptr : std::make_unique<Inbox>(definition)),
        report_(definition.consumer_group.empty() ? nullptr : std::make_unique<Report>(definition)) {}

  [[nodiscard]] Clock::time_point batch_at() const override;
  void run_batch() override;

 private:
  kafka::Times question() override;
  State store(const Answer& offsets, const kafka::Health& health) override;
  std::vector<Start> stored_starts() override;
  void stop_on_other_log(std::int32_t partition) override;
  void count_shares() override;
  [[nodiscard]] const Room* room() const override { return inbox_ ? &inbox_->room() : nullptr; }
  bool work() override;
  [[nodiscard]] kafka::Health trouble_of_work() const override;
  [[nodiscard]] Clock::time_point next_work() const override;
  void report_offsets();
  [[nodiscard]] Clock::time_point fetched_batch_at() const;
  [[nodiscard]] bool has_stored_work() const { return inbox_ && inbox_->has_retries(); }
  [[nodiscard]] bool has_work_for_programs() const {
    return definition.kind == Kind::programs && inbox_ && !inbox_->room().is_empty();
  }
  std::size_t size_of_batch(std::size_t most);
  void act_on(const Batch::Outcome& outcome);
  void give_way();
  void await_description();
  bool are_gaps_noted();
  void slow_down(Clock::duration failed_after);

  // Since the first record has met a lock.
  struct Blocked {
    Clock::time_point since = Clock::now();
    process::Retry retry{std::chrono::milliseconds{10}, std::chrono::seconds{2}};
    int tries = 0;
    bool may_queue = false;
    std::string reason{};
  };

  Schemas schemas_;
  Gaps gaps_;
  std::unique_ptr<Inbox> inbox_;
  std::unique_ptr<Report> report_;
  Batch::Source source_ = Batch::Source::kafka;  // of the next batch, if both have records
  Clock::time_point fetched_ready_at_{};         // until then they wait for a schema
  bool has_retries_ = false;                     // of a mirror's dead records
  std::string asked_;                            // the positions when Kafka was asked, as JSON
  std::size_t most_ = largest_batch;             // of the next batch
  std::size_t ceiling_ = largest_batch;          // of all batches, see slow_down()
  Clock::time_point batch_at_{};
  std::optional<Blocked> blocked_;
  std::optional<Clock::time_point> awaits_description_since_;
};

}  // namespace outbox::consume
