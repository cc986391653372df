// The follower of one database: gives its sites their turns, for one task at a time. README.md has the model. The launcher
// keeps it running while maintenance says that a schema is followed. C++ code.
#include <algorithm>
#include <string>
#include <utility>

#include "base/net/heap.hpp"
#include "base/pg/invalidation.hpp"
#include "base/process/job.hpp"
#include "base/process/retry.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/demand.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/follow/extension/own_site.hpp"
#include "table/follow/sources/sources.hpp"
#include "write/log/other_server.hpp"
#include "write/log/situation.hpp"

extern "C" PGDLLEXPORT void outbox_follower_main(Datum argument);

namespace outbox::follow {

namespace {

using namespace std::chrono_literals;
using Clock = Quiet::Clock;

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

  shared::Worker* slot_;
  bool may_work_ = false;
  bool has_sources_ = false;
  OwnSite own_{slot_};
  Sources sources_{slot_};
  bool is_busy_ = false;  // the last turn has run a task
  process::Retry after_error_{250ms, 30s};
  std::string error_;
};

bool Follower::turn(bool /*woken*/) {
  if (!after_error_.due()) return true;
  if (process::control_changed || !may_work_) reload();
  const bool was_busy = std::exchange(is_busy_, false);
  if ((pg_atomic_exchange_u32(&slot_->told, 0) & shared::told_of_migration) != 0) {
    pg::call([] { AcceptInvalidationMessages(); });
    own_.watch_soon();
    sources_.watch_soon();
  }
  if (may_work_) is_busy_ = own_.turn();
  if (may_work_ && has_sources_)
    is_busy_ |= sources_.turn();
  else
    sources_.leave();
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
  found.has_other_server = pg::call([] { return log::has_other_server(); });
  may_work_ = found.extension && found.verdict == identity::Verdict::ours && log::situation_of(found).may_publish() &&
              pg::call([] { return maintain::needs_follower(); });
  has_sources_ = may_work_ && pg::call([] { return maintain::needs_relay(); });
  transaction.commit();
}

long Follower::sleep_ms() const {
  const auto now = Clock::now();
  if (after_error_.due() && (pg_atomic_read_u32(&slot_->told) & shared::told_of_migration) != 0) return 0;
  const auto watch = has_sources_ ? std::min(own_.next_watch(), now + 2s) : own_.next_watch();
  const auto wake = !after_error_.due() ? after_error_.at() : is_busy_ ? now : may_work_ ? watch : now + 1s;
  return std::chrono::ceil<std::chrono::milliseconds>(std::max(wake, now) - now).count();
}

void Follower::back_off(const char* why) {
  after_error_.later();
  process::control_changed = true;
  OwnSite::note_relation(InvalidOid);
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
  pg::on_relation_change(follow::OwnSite::note_relation);
  process::live(place, [](const process::Place& taken) -> process::Job* { return new follow::Follower(taken); });
  proc_exit(0);
}
