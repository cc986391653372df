// What operators see of the worker: its state and reason in outbox.workers, the newest failure of each lane, lines in the server log.
// Owner: Worker. C++ code.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <string>

#include "base/process/job.hpp"
#include "send/claim/batch.hpp"
#include "send/deliver/lane_share.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::deliver {

class Status {
 public:
  using Clock = std::chrono::steady_clock;
  Status(const process::Place& place, const LaneShare& lanes) : place_(place), lanes_(lanes) {}

  struct Now {
    shared::WorkerState state;
    Code code;
    std::string reason;
    // The lanes that the reason is about: those of a Kafka server in trouble, all of them without one, or none.
    std::optional<std::string> server{};
    bool of_lanes = true;
  };
  void show(const Now& now);
  void back_off(const char* why);
  [[nodiscard]] bool backs_off_since(const char* why) const;
  // A message was not published.
  void show_failure(const claim::Batch& batch, const publish::Outcome& outcome) const;
  // When show() wants to be called, to say that trouble is over.
  [[nodiscard]] std::optional<Clock::time_point> next() const;

 private:
  using Which = std::function<bool(const Lane&)>;
  void show_failure(Code code, const char* text, const Which& of) const;
  void say_that_trouble_is_over(bool good);
  void log(const Now& now);

  process::Place place_;
  const LaneShare& lanes_;
  std::optional<shared::WorkerState> state_;  // as shown
  std::string reason_;
  Clock::time_point logged_at_{};
  bool trouble_told_ = false;  // in the server log, and not yet that it is over
  std::optional<Clock::time_point> good_since_;
};

}  // namespace outbox::deliver
