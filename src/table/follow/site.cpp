#include "table/follow/site.hpp"

#include <algorithm>
#include <utility>

#include "base/pg/error.hpp"
#include "settings.hpp"
#include "table/capture/backfill/steps.hpp"

namespace outbox::follow {

using namespace std::chrono_literals;

namespace {

// Not all that brings a task is news: a table may just have grown.
constexpr auto plan_all_every = 10min;

Site::Clock::duration deploy_delay() { return std::chrono::milliseconds(settings::follow_delay); }

}  // namespace

bool Site::turn() {
  if (next_watch_ <= Clock::now()) watch();
  // No long task must begin before the watch that looks at a new migration.
  const bool has_run = work_on_urgent() || (!is_told_ && quiet_.has_come(Clock::now(), deploy_delay()) && work());
  if (has_run) worked_at_ = Clock::now();
  return has_run;
}

// Temporary tables change relations all the time, so the watch keeps to a small part of a core. A migration
// wakes the follower, so an idle site with many tables needs still less.
void Site::watch() {
  const auto began = Clock::now();
  is_told_ = false;
  const Signatures before = std::exchange(seen_, look());
  if (seen_.migrations != before.migrations) quiet_.note_change(began, deploy_delay());
  if (seen_.news != before.news) has_news_ = true;
  rested_at_ = began + (Clock::now() - began) * 8;
  const auto shortest = std::clamp<Clock::duration>(deploy_delay() / 4, 50ms, 1s);
  const auto took = Clock::now() - began;
  next_watch_ = began + (idle_time() > 30s ? std::clamp<Clock::duration>(took * 400, shortest, 4 * shortest)
                                           : std::clamp<Clock::duration>(took * 20, shortest, 2 * shortest));
}

void Site::plan() {
  const auto began = Clock::now();
  // News that have come and gone again do not tell their schema.
  const bool plans_all =
      planned_.news.empty() || planned_.news == seen_.news || began - planned_.all_at >= plan_all_every;
  plan_tasks(Tasks::all, plans_all ? "" : planned_.news, seen_.news);
  planned_ = {seen_.news, plans_all ? began : planned_.all_at};
  has_news_ = false;
  planned_at_ = worked_at_ = Clock::now();
  planning_time_ = planned_at_ - began;
}

// Planning looks at all tables of the schemas that have news. While there are tasks it gets a tenth of the time, since
// each task checks for itself that it is still needed. True if a task was run.
bool Site::work() {
  if (Clock::now() >= (has_news_ ? planned_at_ + 10 * planning_time_ : planned_.all_at + plan_all_every)) plan();
  bool has_run = run_next_task(Tasks::all);
  if (!has_run && has_news_) {
    plan();
    has_run = run_next_task(Tasks::all);
  }
  return has_run;
}

// Without news since the last plan, work() takes the urgent tasks first.
bool Site::work_on_urgent() {
  if (news_of_urgent_plan_ != seen_.news)
    plan_tasks(Tasks::urgent, std::exchange(news_of_urgent_plan_, seen_.news), seen_.news);
  return has_news_ && run_next_task(Tasks::urgent);
}

bool Site::backfill_for_a_while(const std::function<Chunk()>& send) const {
  const auto end = Clock::now() + 2s;
  bool has_sent = false;
  do {
    pg::call([] { process::Errand::current->next_step(); });
    const Chunk chunk = send();
    if (chunk == Chunk::last) return true;
    if (chunk == Chunk::waits) pg::call([] { capture::pause_steps(50); });
    has_sent |= chunk == Chunk::sent;
  } while (Clock::now() < end && (pg_atomic_read_u32(&slot_->told) & shared::told_of_migration) == 0);
  if (!has_sent)
    pg::call([] { ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE), errmsg("it waits while Kafka is behind"))); });
  return false;
}

// The errand begins anew afterwards. Some applications create tables all the time, and it must still come to its end.
void Site::give_way_to_migrations(const std::string& task) {
  constexpr int most_attempts = 3;
  constexpr std::size_t most_tasks = 1000;
  if (attempts_.size() > most_tasks) attempts_.clear();
  const int attempts = attempts_[task]++;
  process::Errand::current->give_way_to(&slot_->told,
                                        attempts < most_attempts ? shared::told_of_migration : shared::told_of_columns);
}

}  // namespace outbox::follow
