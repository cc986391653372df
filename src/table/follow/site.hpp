// A *site* is a database whose schemas the follower looks after: its own, or a source. This class decides when it is watched, when its
// tasks are planned, and when they run. C++ code, outside of transactions.
#pragma once

#include <string>

#include "base/shared/shared.hpp"
#include "table/follow/quiet.hpp"

namespace outbox::follow {

class Site {
 public:
  using Clock = Quiet::Clock;

  // `slot` shows the task that runs.
  explicit Site(shared::Worker* slot) : slot_(slot) {}
  Site(const Site&) = delete;
  Site& operator=(const Site&) = delete;
  virtual ~Site() = default;

  // Runs one task at most, and returns whether it has.
  bool turn();
  [[nodiscard]] Clock::time_point next_watch() const { return next_watch_; }
  // For how long there has been neither news nor a task.
  [[nodiscard]] Clock::duration idle_time() const { return has_news_ ? Clock::duration{} : Clock::now() - worked_at_; }

 protected:
  // Each text changes whenever what it stands for does.
  struct Signatures {
    std::string migrations;
    std::string news;
  };

  virtual Signatures look() = 0;
  virtual void plan_tasks() = 0;
  // False if no task is due. The error of a task is stored with it, and is not raised.
  virtual bool run_next_task() = 0;

  void show(const std::string& work) const {
    shared::set_worker_state(slot_, shared::WorkerState::running, Code::none, work.c_str());
  }

 private:
  void watch();
  void plan();
  bool work();

  shared::Worker* slot_;
  Signatures seen_;
  Quiet quiet_;
  bool has_news_ = true;  // since the last plan
  Clock::time_point next_watch_{};
  Clock::time_point planned_at_{};
  Clock::time_point worked_at_{};
  Clock::duration planning_time_{};
};

}  // namespace outbox::follow
