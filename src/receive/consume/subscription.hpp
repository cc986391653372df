// A subscription in a consumer process: has its partitions fetched from their stored positions, and hands the records to batches. The
// tables say everything that lasts (position.sql, batch.sql). When it may fetch and when it has a batch is up to turns.hpp. C++ code.
#pragma once

#include "base/process/retry.hpp"
#include "receive/call/batch.hpp"
#include "receive/consume/report.hpp"
#include "receive/fetch/feed.hpp"
#include "receive/fetch/gaps.hpp"
#include "receive/fetch/reader.hpp"
#include "receive/fetch/schemas.hpp"

namespace outbox::consume {

class Subscription final : public Reader {
 public:
  Subscription(Definition wanted, std::shared_ptr<kafka::AskingClient> client, int wake_fd)
      : Reader(std::move(wanted), std::move(client)),
        feed_(definition, wake_fd),
        schemas_(definition),
        gaps_(definition),
        inbox_(definition.ordering == Ordering::partition ? nullptr : std::make_unique<Inbox>(definition)),
        report_(definition.consumer_group.empty() ? nullptr : std::make_unique<Report>(definition)) {}

  // It knows that its positions exist, and may not fetch yet.
  [[nodiscard]] bool wants_to_fetch() const { return !may_fetch_ && !first_offsets_.empty() && !waits_for_room(); }
  [[nodiscard]] bool waits_for_room() const { return inbox_ && inbox_->room() == 0; }
  // Kafka has records for it, or it has had to drop some.
  [[nodiscard]] bool needs_to_fetch() const { return wants_to_fetch() && records_wait_; }
  // It has so many that it waits for a client of its own.
  [[nodiscard]] bool has_backlog() const { return has_backlog_; }
  [[nodiscard]] bool has_own_client() const { return may_fetch_ && !feed_.shares_client(); }
  // `shared`: see Feed::use().
  void begin_fetching(std::shared_ptr<kafka::FetchClient> shared, bool is_quiet = false);
  [[nodiscard]] bool is_on_quiet_client() const { return is_on_quiet_client_; }
  // It drops its records. If it has work, that counts as a backlog.
  void end_fetching();
  void receive() { feed_.receive(); }
  void close_idle_client() { feed_.close_idle_client(); }
  // The memory that one fetch should take.
  void allow(std::size_t memory) { allowance_ = memory; }
  [[nodiscard]] const Feed& feed() const { return feed_; }

  // When it can have a batch; max: it has no record, and no dead record to try again.
  [[nodiscard]] Clock::time_point batch_at() const;
  void run_batch();

 private:
  kafka::Times question() override;
  State note(const Answer& offsets, const kafka::Health& health) override;
  bool work() override;
  [[nodiscard]] bool may_ask_seldom() const override {
    return is_on_quiet_client_ && feed_.is_fetching() && !feed_.has_work();
  }
  [[nodiscard]] kafka::Health trouble_of_work() const override;
  [[nodiscard]] Clock::time_point next_work() const override;
  [[nodiscard]] std::int64_t lag_in(const Answer& offsets);
  State store(const Answer& offsets, const kafka::Health& health);
  void queue_for_own_client();
  void start_partitions();
  void fill();
  [[nodiscard]] Clock::time_point fetched_batch_at() const;
  [[nodiscard]] bool has_stored_work() const { return inbox_ && inbox_->has_retries(); }
  [[nodiscard]] bool has_work_for_programs() const {
    return definition.is_for_programs && inbox_ && !inbox_->is_empty();
  }
  [[nodiscard]] bool is_room_scarce() const {
    return inbox_ && !inbox_->has_room_for(feed_.records().size(), feed_.memory());
  }
  void share_room();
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

  Feed feed_;
  Schemas schemas_;
  Gaps gaps_;
  std::unique_ptr<Inbox> inbox_;
  std::unique_ptr<Report> report_;
  Batch::Source source_ = Batch::Source::kafka;  // of the next batch, if both have records
  Clock::time_point fetched_ready_at_{};         // until then they wait for a schema
  bool has_retries_ = false;                     // of a mirror's dead records
  bool may_fetch_ = false;
  bool is_on_quiet_client_ = false;
  bool records_wait_ = false;
  bool has_backlog_ = false;
  std::size_t allowance_ = 0;
  std::string asked_;  // the positions when Kafka was asked, as JSON
  std::map<std::int32_t, std::int64_t> asked_positions_;
  // Of the partitions that had a leader, in the last answer that has shown that the positions still exist.
  std::map<std::int32_t, std::int64_t> first_offsets_;
  Clock::time_point start_at_ = Clock::time_point::max();
  std::size_t most_ = largest_batch;     // of the next batch
  std::size_t ceiling_ = largest_batch;  // of all batches, see slow_down()
  Clock::time_point batch_at_{};
  std::optional<Blocked> blocked_;
  std::optional<Clock::time_point> too_short_since_;
  std::optional<Clock::time_point> awaits_description_since_;
};

}  // namespace outbox::consume
