// The worker of one database: the loop that publishes. Each turn it looks at the catalogs if something has changed, reads what was
// committed, hands it to Kafka, takes reports and writes progress. C++ code.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <vector>

#include "base/process/job.hpp"
#include "send/deliver/auto_update.hpp"
#include "send/deliver/gates/cluster_gate.hpp"
#include "send/deliver/gates/heartbeat_gate.hpp"
#include "send/deliver/gates/leases.hpp"
#include "send/deliver/gates/pauses.hpp"
#include "send/deliver/gates/standby_gate.hpp"
#include "send/deliver/gates/withdrawals.hpp"
#include "send/deliver/in_flight.hpp"
#include "send/deliver/kafka_servers.hpp"
#include "send/deliver/lane_share.hpp"
#include "send/deliver/log_reader.hpp"
#include "send/deliver/log_view.hpp"
#include "send/deliver/parking/dead_keys.hpp"
#include "send/deliver/parking/parked_sender.hpp"
#include "send/deliver/progress_writer.hpp"
#include "send/deliver/reach.hpp"
#include "send/deliver/schedule.hpp"
#include "send/deliver/status.hpp"
#include "send/deliver/topic_plans.hpp"
#include "write/log/situation.hpp"

namespace outbox::deliver {

class Worker final : public process::Job {
 public:
  using Clock = std::chrono::steady_clock;
  explicit Worker(const process::Place& place);

  // False: the extension is gone.
  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  [[nodiscard]] int wake_fd() const override { return servers_.wake_fd(); }
  [[nodiscard]] std::uint64_t wake_fd_generation() const override { return servers_.wake_fd_generation(); }
  // What was sent stays known; database work waits for a moment.
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override { return status_.backs_off_since(why); }
  // Takes the reports at hand, writes progress, ends the connection to Kafka.
  void finish() override;

 private:
  // reload.cpp
  void reload();
  void read_catalogs();
  [[nodiscard]] bool layout_is_finished();
  void begin_anew(const log::Catalogs& found, bool same_log);
  void configure(KafkaServers::Settings settings);
  void let_go_of_lanes();
  void drop_lanes();

  // hand_over.cpp
  void hand_over();
  bool hand_over(Connection& connection, claim::Batch& batch);
  const std::string* reason_to_withhold(std::string_view topic, const claim::Origin& origin);
  void hand_over_again(Connection& connection);
  void replace_publishers(const std::vector<Connection*>& connections);
  void stop_without_lease();
  void stop_without_cluster();
  void take_reports();
  void apply_outcomes();

  // hold.cpp
  void hold(std::uint64_t request);
  [[nodiscard]] bool is_asked_to_hold() const;
  [[nodiscard]] bool is_paused(std::string_view topic) const;
  [[nodiscard]] bool is_sending_paused(const Connection& connection) const;
  void prepare_unpassed();

  // leave_out.cpp
  bool leave_out_published(Connection& connection, claim::Batch& batch);
  bool has_tails(Connection& connection, const claim::Batch& first);
  void forget_unused_tails(Connection& connection);

  void read();
  void write_progress(bool all);
  [[nodiscard]] bool may_read() const;
  [[nodiscard]] Clock::time_point next_read() const { return reader_.next(only_counts()); }
  [[nodiscard]] bool only_counts() const;
  [[nodiscard]] bool may_send() const { return situation_.may_publish() && !pauses_.are_outdated(); }
  [[nodiscard]] bool may_send_parked() const { return may_send() && !finishing_since_; }
  [[nodiscard]] bool idle() const;
  void give_back_memory();
  [[nodiscard]] Status::Now state_now() const;

  process::Place place_;
  log::Situation situation_;
  AutoUpdate update_;
  LogView log_;
  DeadKeys dead_keys_;
  LaneShare lanes_;
  InFlight in_flight_;
  KafkaServers servers_;  // they end before what is in flight, as their publishers hold records of it
  TopicPlans topics_;
  Schedule schedule_;
  WithheldTopics withheld_;
  Pauses pauses_;
  Withdrawals withdrawals_;
  LogReader reader_;
  ParkedSender parked_;
  ProgressWriter progress_;
  StandbyGate standbys_;
  HeartbeatGate heartbeat_{place_};
  Leases leases_;
  ClusterGate clusters_{servers_};
  Status status_;
  Reach reach_{place_};

  std::optional<Clock::time_point> finishing_since_;  // the next layout begins when nothing of this one is unwritten
  std::optional<Clock::time_point> abandoned_at_;     // a producer has last ended with messages that had no outcome
  bool outcomes_without_kafka_ = false;               // messages were parked, left out, or found on their topic
  bool room_made_ = false;  // reports have made room with librdkafka for what waits: none need come to wake us
  Clock::time_point next_reload_{};
  Clock::time_point retry_at_{};
  int failures_ = 0;
};

}  // namespace outbox::deliver
