// A *site* is a database whose schemas the follower looks after: its own, or a source. This class decides when it is watched, when its
// tasks are planned, and when they run. C++ code, outside of transactions.
#pragma once

#include <algorithm>
#include <functional>
#include <map>
#include <string>
#include <utility>

#include "base/shared/shared.hpp"
#include "table/follow/quiet.hpp"

namespace outbox::follow {

class Site {
 public:
  using Clock = Quiet::Clock;

  // A site remembers the signature of its last plan, and when it has last planned all schemas.
  struct Planned {
    std::string news;  // empty: nothing
    Clock::time_point all_at{};
  };

  // `slot` shows the task that runs.
  Site(shared::Worker* slot, Planned planned) : slot_(slot), planned_(std::move(planned)) {}
  Site(const Site&) = delete;
  Site& operator=(const Site&) = delete;
  virtual ~Site() = default;

  // Runs one task at most, and returns whether it has.
  bool turn();
  // For a migration that was just committed.
  void watch_soon() {
    next_watch_ = std::min(next_watch_, rested_at_);
    is_told_ = true;
  }
  [[nodiscard]] Clock::time_point next_watch() const { return next_watch_; }
  [[nodiscard]] const Planned& planned() const { return planned_; }
  // For how long there has been neither news nor a task.
  [[nodiscard]] Clock::duration idle_time() const { return has_news_ ? Clock::duration{} : Clock::now() - worked_at_; }

 protected:
  // Each text changes whenever what it stands for does.
  struct Signatures {
    std::string migrations;
    std::string news;
  };

  virtual Signatures look() = 0;
  // Urgent tasks are those for which records wait. They do not wait for the end of a deploy, or for a whole plan.
  enum class Tasks : bool { urgent, all };
  // Plans the schemas whose news differ between two signatures, or all of them if `earlier` is empty.
  virtual void plan_tasks(Tasks which, const std::string& earlier, const std::string& news) = 0;
  // False if no task is due. The error of a task is stored with it, and is not raised.
  virtual bool run_next_task(Tasks which) = 0;

  // Runs the steps of a backfill for a slice of time, so that other tasks need not wait for a large table. True if it is
  // complete. An error if it has only waited.
  enum class Chunk : std::uint8_t { sent, last, waits };
  bool backfill_for_a_while(const std::function<Chunk()>& send) const;
  // Makes the present errand, a comparison or a repair, give way to the migrations of other tables.
  void give_way_to_migrations(const std::string& task);

  void show(const std::string& work) const {
    shared::set_worker_state(slot_, shared::WorkerState::running, Code::none, work.c_str());
  }

 private:
  void watch();
  void plan();
  bool work();
  bool work_on_urgent();

  shared::Worker* slot_;
  Signatures seen_;
  Planned planned_;
  std::string news_of_urgent_plan_;
  Quiet quiet_;
  std::map<std::string, int> attempts_;  // of the latest comparisons and repairs, by their task
  bool is_told_ = false;                 // of a migration, since the last watch
  bool has_news_ = true;                 // since the last plan
  Clock::time_point next_watch_{};
  Clock::time_point rested_at_{};  // from the last watch
  Clock::time_point planned_at_{};
  Clock::time_point worked_at_{};
  Clock::duration planning_time_{};
};

}  // namespace outbox::follow
