#include "table/follow/site.hpp"

#include <algorithm>
#include <utility>

#include "settings.hpp"

namespace outbox::follow {

using namespace std::chrono_literals;

namespace {

Site::Clock::duration deploy_delay() { return std::chrono::milliseconds(settings::follow_delay); }

}  // namespace

bool Site::turn() {
  if (next_watch_ <= Clock::now()) watch();
  const bool has_run = quiet_.has_come(Clock::now(), deploy_delay()) && work();
  if (has_run) worked_at_ = Clock::now();
  return has_run;
}

// Temporary tables change relations all the time, so the watch keeps to a small part of a core.
void Site::watch() {
  const auto began = Clock::now();
  const Signatures before = std::exchange(seen_, look());
  if (seen_.migrations != before.migrations) quiet_.note_change(began, deploy_delay());
  has_news_ |= seen_.news != before.news;
  const auto shortest = std::clamp<Clock::duration>(deploy_delay() / 4, 50ms, 1s);
  next_watch_ = began + std::clamp<Clock::duration>((Clock::now() - began) * 20, shortest, 2 * shortest);
}

void Site::plan() {
  const auto began = Clock::now();
  plan_tasks();
  has_news_ = false;
  planned_at_ = worked_at_ = Clock::now();
  planning_time_ = planned_at_ - began;
}

// Planning looks at all tables. While there are tasks it gets a tenth of the time, since each task checks for itself that it is still
// needed. True if a task was run.
bool Site::work() {
  constexpr auto in_any_case = 10min;
  if (Clock::now() - planned_at_ >= (has_news_ ? 10 * planning_time_ : in_any_case)) plan();
  bool has_run = run_next_task();
  if (!has_run && has_news_) {
    plan();
    has_run = run_next_task();
  }
  return has_run;
}

}  // namespace outbox::follow
