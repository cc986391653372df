// The follower of one database: watches for news, has tasks planned, and runs them one at a time. README.md has the model. The launcher
// keeps it running while maintenance says that a schema is followed. C++ code.
#include <algorithm>
#include <string>
#include <utility>

#include "capture/backfill/steps.hpp"
#include "follow/quiet.hpp"
#include "follow/task.hpp"
#include "log/situation.hpp"
#include "net/heap.hpp"
#include "pg/invalidation.hpp"
#include "pg/sql.hpp"
#include "process/job.hpp"
#include "process/retry.hpp"
#include "process/transaction.hpp"

extern "C" PGDLLEXPORT void outbox_follower_main(Datum argument);

namespace outbox::follow {

namespace {

using namespace std::chrono_literals;
using Clock = Quiet::Clock;

bool relations_changed = true;

// Runs a statement in a transaction of its own, and returns its value.
std::string ask(pg::Statement& statement) {
  const process::Transaction transaction(true);
  const char* value = pg::call([&statement] { return statement()[0].text(1); });
  std::string text = value ? value : "";
  transaction.commit();
  return text;
}

// A query whose value changes whenever what it stands for does.
class Signature {
 public:
  explicit Signature(const char* sql) : statement_(sql) {}
  bool has_changed() {
    const std::string before = std::exchange(value_, ask(statement_));
    return before != value_;
  }

 private:
  pg::Statement statement_;
  std::string value_;
};

Clock::duration deploy_delay() { return std::chrono::milliseconds(settings::follow_delay); }

// Lifetime: the process.
class Follower final : public process::Job {
 public:
  explicit Follower(const process::Place& place) : slot_(place.slot) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override { return error_ == why; }

 private:
  void reload();
  void watch();
  void plan();
  bool work();

  shared::Worker* slot_;
  bool may_work_ = false;
  Signature migrations_{"SELECT outbox._catalog_signature(with_triggers => false)"};
  Signature catalogs_{"SELECT outbox._catalog_signature(with_triggers => true)"};
  Signature news_{"SELECT outbox._news_signature()"};
  Quiet quiet_;
  bool has_news_ = true;  // since the last plan
  bool is_busy_ = false;  // the last turn has run a task
  Clock::time_point next_watch_{};
  Clock::time_point planned_at_{};
  Clock::duration planning_time_{};
  process::Retry after_error_{250ms, 30s};
  std::string error_;
};

bool Follower::turn(bool /*woken*/) {
  if (!after_error_.due()) return true;
  if (process::control_changed || !may_work_) reload();
  if (may_work_ && next_watch_ <= Clock::now()) watch();
  const bool was_busy = std::exchange(is_busy_, may_work_ && quiet_.has_come(Clock::now(), deploy_delay()) && work());
  if (!is_busy_) shared::set_worker_state(slot_, shared::WorkerState::idle, Code::none, "");
  if (was_busy && !is_busy_) net::trim_heap();
  error_.clear();
  after_error_.at_once();
  return true;
}

// A restore brings the followed schemas before the identity, so a database without one is left alone.
void Follower::reload() {
  process::control_changed = false;
  const process::Transaction transaction(true);
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  log::Catalogs found = pg::call([] { return log::read_catalogs(); });
  found.paused = false;  // outbox.pause() stops only the tasks that publish
  may_work_ = found.extension && found.verdict == identity::Verdict::ours && log::situation_of(found).may_publish() &&
              pg::call([] { return log::needs_follower(); });
  transaction.commit();
}

// Temporary tables change relations all the time, so the watch keeps to a small part of a core.
void Follower::watch() {
  static pg::Statement settle{"SELECT outbox._settle_claims()"};
  const auto began = Clock::now();
  if (std::exchange(relations_changed, false) && catalogs_.has_changed()) {
    has_news_ = true;
    if (migrations_.has_changed()) quiet_.note_change(began, deploy_delay());
  }
  has_news_ |= news_.has_changed();
  ask(settle);
  const auto shortest = std::clamp<Clock::duration>(deploy_delay() / 4, 50ms, 1s);
  next_watch_ = began + std::clamp<Clock::duration>((Clock::now() - began) * 20, shortest, 2 * shortest);
}

void Follower::plan() {
  static pg::Statement plan_tasks{"SELECT outbox._plan_tasks()"};
  const auto began = Clock::now();
  ask(plan_tasks);
  has_news_ = false;
  planned_at_ = Clock::now();
  planning_time_ = planned_at_ - began;
}

// Planning looks at all tables. While there are tasks it gets a tenth of the time, since each task checks for itself that it is still
// needed. True if a task was run.
bool Follower::work() {
  constexpr auto in_any_case = 10min;
  if (Clock::now() - planned_at_ >= (has_news_ ? 10 * planning_time_ : in_any_case)) plan();
  bool has_run = run_next_task(slot_);
  if (!has_run && has_news_) {
    plan();
    has_run = run_next_task(slot_);
  }
  return has_run;
}

long Follower::sleep_ms() const {
  const auto now = Clock::now();
  const auto wake = !after_error_.due() ? after_error_.at() : is_busy_ ? now : may_work_ ? next_watch_ : now + 1s;
  return std::chrono::ceil<std::chrono::milliseconds>(std::max(wake, now) - now).count();
}

void Follower::back_off(const char* why) {
  after_error_.later();
  process::control_changed = relations_changed = has_news_ = true;
  error_ = why;
  shared::set_worker_state(slot_, shared::WorkerState::backing_off, Code::error, why);
}

}  // namespace

}  // namespace outbox::follow

void outbox_follower_main(Datum /*argument*/) {
  using namespace outbox;
  net::keep_large_blocks_apart();
  const process::Place place = process::begin();
  capture::set_up_steps_in_background();
  pg::on_relation_change([](Oid) { follow::relations_changed = true; });
  process::live(place, [](const process::Place& taken) -> process::Job* { return new follow::Follower(taken); });
  proc_exit(0);
}
