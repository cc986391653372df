// The maintenance process of one database: looks at the log, gives each object of maintenance.hpp its turn, shows the state
// and tells alerts. It publishes nothing, so whatever holds it up holds up no message. Long work is left to the archive
// process. C++ code.
#include "operate/maintain/maintenance.hpp"

#include <algorithm>
#include <optional>

#include "base/net/heap.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/alert/watch.hpp"
#include "operate/maintain/demand.hpp"
#include "settings.hpp"
#include "table_hooks.hpp"
#include "write/log/situation.hpp"

extern "C" PGDLLEXPORT void outbox_maintenance_main(Datum argument);

namespace outbox::maintain {

using shared::WorkerState;

namespace {

// Everything is announced; this is for what is not.
constexpr std::chrono::minutes reload_interval{5};
// Maintenance takes note of new messages so often at most. In between their bit stays in Worker::told, so commits do not wake it.
constexpr std::chrono::milliseconds messages_interval{100};

// Lifetime: the process.
class Maintenance final : public process::Job {
 public:
  explicit Maintenance(const process::Place& place)
      : database_(place.database),
        self_(place.slot),
        draining_(place.database),
        archive_(place.database),
        summaries_(place.database, place.slot),
        alerts_(place.database) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override;

 private:
  void hear();
  void reload();
  void work();
  void show_state();
  [[nodiscard]] bool may_work() const { return situation_.state == WorkerState::running; }
  [[nodiscard]] bool tells_alerts() const {
    return (may_work() || situation_.state == WorkerState::awaiting_adoption) && settings::enabled;
  }

  shared::Database* database_;
  shared::Worker* self_;
  log::Situation situation_;
  Overview log_;

  Closing closing_;
  Draining draining_;
  Expiry expiry_;
  ArchiveStart archive_;
  Summaries summaries_;
  OldKeys old_keys_;
  AckWalk ack_walk_;
  WaitsFor waits_for_;
  alert::Watch alerts_;

  Clock::time_point next_work_{};
  Clock::time_point next_reload_{};
  Clock::time_point next_messages_{};
  Clock::time_point retry_at_{};  // after an error
  int failures_ = 0;
  std::optional<WorkerState> shown_state_;
  std::string shown_reason_;
};

bool Maintenance::turn(bool) {
  if (tells_alerts()) alerts_.turn();
  if (retry_at_ > Clock::now()) return true;
  hear();
  if (process::control_changed || next_reload_ <= Clock::now()) reload();
  if (situation_.extension_gone) return false;
  if (may_work()) work();
  failures_ = 0;
  show_state();
  return true;
}

void Maintenance::hear() {
  const auto now = Clock::now();
  const std::uint32_t for_later = now < next_messages_ ? shared::told_of_messages : 0;
  const std::uint32_t told = pg_atomic_fetch_and_u32(&self_->told, for_later) & ~for_later;
  if ((told & shared::told_of_messages) != 0) {
    next_messages_ = now + messages_interval;
    closing_.measure_again();
    summaries_.recheck();
  }
  if ((told & shared::told_of_progress) != 0) draining_.note_progress();
  if ((told & shared::told_of_failures) != 0) alerts_.recheck();
  if ((told & shared::told_of_archive) != 0) process::control_changed = true;
}

void Maintenance::reload() {
  process::control_changed = false;
  next_reload_ = Clock::now() + reload_interval;
  process::known_owner = InvalidOid;
  log_ = {};
  process::Transaction transaction(true);
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  process::watched_events = pg::call([] { return pg::relation_oid("_segment_event"); });
  process::watched_topics = pg::call([] { return pg::relation_oid("_topic"); });
  log::Catalogs found = pg::call([] { return log::read_catalogs(); });
  found.paused = false;  // outbox.pause() is about publishing
  situation_ = log::situation_of(found);
  if (may_work() && !situation_.extension_gone) log_ = read_overview(found.generation);
  if (log_.unknown != 0)
    next_reload_ = Clock::now() + std::chrono::seconds(10);  // nobody tells that its table was dropped
  const uint32 consumes = found.extension && may_work() && pg::call([] { return needs_consumer(); }) ? 1 : 0;
  const uint32 relays = found.extension && may_work() && pg::call([] { return needs_relay(); }) ? 1 : 0;
  const uint32 follows = found.extension && may_work() && pg::call([] { return needs_follower(); }) ? 1 : 0;
  ack_walk_.set_needed(found.extension && may_work() && pg::call([] { return needs_ack_walk(); }));
  if (found.extension && may_work()) pg::call([] { pg::sql(table_hooks::note_emptied_tables); });
  transaction.commit();
  if (pg_atomic_exchange_u32(&database_->relay_wanted, relays) != relays) {
    shared::wake_launcher();
    shared::wake_worker(database_);  // It shows a relay process which Kafka it reaches.
  }
  if (pg_atomic_exchange_u32(&database_->follower_wanted, follows) != follows) shared::wake_launcher();
  if (pg_atomic_exchange_u32(&database_->consumer_wanted, consumes) != consumes) shared::wake_launcher();
  closing_.measure_again();
  draining_.recheck();
  alerts_.recheck();
}

void Maintenance::work() {
  next_work_ = std::min({closing_.turn(log_), draining_.turn(log_), expiry_.turn(log_), archive_.turn(log_),
                         summaries_.turn(log_), waits_for_.turn(log_, closing_, expiry_, archive_), old_keys_.turn(),
                         ack_walk_.turn()});
}

long Maintenance::sleep_ms() const {
  const auto now = Clock::now();
  Clock::time_point wake = next_reload_;
  if (retry_at_ > now)
    wake = retry_at_;
  else if (process::control_changed)
    wake = now;
  else if (may_work())
    wake = std::min(wake, next_work_);
  if (retry_at_ <= now && (pg_atomic_read_u32(&self_->told) & shared::told_of_messages) != 0)
    wake = std::min(wake, next_messages_);
  if (tells_alerts()) wake = std::min(wake, alerts_.next());
  return std::max<long>(std::chrono::ceil<std::chrono::milliseconds>(wake - now).count(), 0);
}

void Maintenance::back_off(const char* why) {
  constexpr long longest_ms = 30'000;
  const long pause_ms = std::min(250L << std::min(failures_++, 7), longest_ms);
  retry_at_ = Clock::now() + std::chrono::milliseconds(pause_ms);
  process::control_changed = true;
  shown_state_ = WorkerState::backing_off;
  shown_reason_ = why;
  shared::set_worker_state(self_, WorkerState::backing_off, Code::error, why);
}

bool Maintenance::says(const char* why) const {
  return shown_state_ == WorkerState::backing_off && shown_reason_ == why;
}

void Maintenance::show_state() {
  WorkerState state = situation_.state;
  Code code = situation_.code;
  std::string reason = situation_.reason;
  if (may_work()) {
    reason = waits_for_.reason();
    code = reason.empty() ? Code::none : waits_for_.code();
    const bool at_rest =
        !log_.any(&Overview::is_rolled) && !log_.any(&Overview::is_quiet) && !log_.first_to_keep() && reason.empty();
    state = waits_for_.is_trouble() ? WorkerState::backing_off : at_rest ? WorkerState::idle : WorkerState::running;
    // Alerts are raised by the SQL that the database still has, and that knows only the states of processes.
    if (situation_.code == Code::update_needed && settings::auto_update && !waits_for_.is_trouble()) {
      state = WorkerState::backing_off;
      code = Code::update_needed;
      reason =
          "the automatic update of the extension has not succeeded, so the fixes in its new SQL are missing. Messages "
          "are published as before, and the first worker in outbox.workers says what is in the way";
    }
  }
  if (shown_state_ == state && shown_reason_ == reason) return;
  if (shown_state_ == WorkerState::backing_off && state != WorkerState::backing_off)
    pg::call([] { ereport(LOG, (errmsg("outbox maintenance goes on"))); });
  shown_state_ = state;
  shown_reason_ = reason;
  shared::set_worker_state(self_, state, code, reason.c_str(), code == Code::cannot_drop ? expiry_.error_segment() : 0);
}

}  // namespace
}  // namespace outbox::maintain

void outbox_maintenance_main(Datum) {
  using namespace outbox;
  // Planning the queries of the alerts takes some 40 MB for a moment, and the plans that are kept would pin that memory.
  net::keep_large_blocks_apart();
  const process::Place place = process::begin();
  process::live(place, [](const process::Place& taken) -> process::Job* { return new maintain::Maintenance(taken); });
  // DROP EXTENSION
  pg_atomic_write_u32(&place.database->abandoned, 1);
  proc_exit(0);
}
