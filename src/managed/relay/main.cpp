// The relay process of one database: gives each source its turn. The launcher keeps it running while maintenance says that there are
// sources. C++ code.
#include <algorithm>
#include <array>

#include "base/pg/invalidation.hpp"
#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/source.hpp"
#include "settings.hpp"
#include "write/log/situation.hpp"

extern "C" PGDLLEXPORT void outbox_relay_main(Datum argument);

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

// Changes of the other rules invalidate outbox._segment.
constexpr std::array tables_of_rules{"_topic", "_record_format", "_topic_schema"};
std::array<Oid, tables_of_rules.size()> watched_rules{};

void note_rule_change(Oid relation) { process::control_changed |= std::ranges::count(watched_rules, relation) > 0; }

// Whether the workers of this database have all ended, and, if `cleanly`, with nothing that can still reach Kafka.
bool have_workers_ended(bool cleanly) {
  shared::Database* database = shared::find(MyDatabaseId);
  for (int i = 0; database && i < shared::workers_each(); i++) {
    shared::Worker* worker = shared::worker_at(database, i);
    if (pg_atomic_read_u32(&worker->pid) != 0 || (cleanly && pg_atomic_read_u32(&worker->may_be_sending) != 0))
      return false;
  }
  return database != nullptr;
}

// In a transaction. outbox-relay sets the busy interval, which must not override what its operator has chosen.
Clock::duration read_busy_interval() {
  constexpr const char* is_unset =
      "SELECT FROM pg_catalog.pg_settings WHERE name = 'outbox.source_poll_interval' AND source = 'default'";
  const bool applies = settings::source_busy_poll_interval > 0 && pg::call([] { return pg::sql(is_unset).count > 0; });
  return applies ? 1ms * settings::source_busy_poll_interval : 0ms;
}

// Lifetime: the process.
class Relay final : public process::Job {
 public:
  explicit Relay(const process::Place& place) : place_(place) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  [[nodiscard]] int wake_fd() const override { return sockets_.fd(); }
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override { return error_ == why; }
  // Hands the sources over, in at most five seconds.
  void finish() override;

 private:
  void reload();
  void turn_sources();

  process::Place place_;
  Sockets sockets_;
  Rules rules_;
  std::vector<std::unique_ptr<Source>> sources_;
  Clock::time_point reload_at_{};
  process::Retry after_error_{250ms, 30s};
  std::string error_;
};

bool Relay::turn(bool /*woken*/) {
  if (after_error_.due() && (process::control_changed || reload_at_ <= Clock::now())) reload();
  if (after_error_.due()) rules_.retry_unusable();
  turn_sources();
  return true;
}

void Relay::turn_sources() {
  sockets_.poll();
  Limits limits{static_cast<std::size_t>(settings::source_parked_limit) * 1024};
  for (const auto& source : sources_) limits.rows_of_process += source->slow();
  for (const auto& source : sources_) source->turn(limits);
  if (std::ranges::all_of(sources_, &Source::has_noted_withdrawals)) rules_.confirm_withdrawals();
}

// At a shutdown the workers end at the same time, within a second or two. If only this process is ended they stay, and
// the leases run out. Whoever needs the database without us must not wait for a source.
void Relay::finish() {
  if (pg_atomic_read_u32(&place_.database->evictions) != 0) return;
  const auto began = Clock::now();
  process::control_changed = true;  // A pause may have been committed just now.
  reload();
  for (const auto& source : sources_) source->begin_leaving();
  while (!std::ranges::all_of(sources_, &Source::has_left) && Clock::now() < began + 5s) {
    if (have_workers_ended(false) || Clock::now() > began + 2s)
      for (const auto& source : sources_) source->leave_after_settling([] { return have_workers_ended(true); });
    turn_sources();
    pg::call([this] {
      (void)WaitLatchOrSocket(MyLatch, WL_SOCKET_READABLE | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, sockets_.fd(), 5,
                              PG_WAIT_EXTENSION);
    });
  }
  rules_.warn_unless_saved();
}

void Relay::reload() {
  const bool is_announced = std::exchange(process::control_changed, false);
  reload_at_ = Clock::now() + 30s;
  const process::Transaction transaction(true);
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  pg::call([] { std::ranges::transform(tables_of_rules, watched_rules.begin(), pg::relation_oid); });
  log::Catalogs found = pg::call([] { return log::read_catalogs(); });
  found.paused = false;  // outbox.pause() is about publishing
  log::Situation situation = log::situation_of(found);
  const bool works = found.extension && situation.may_publish();
  std::vector<Definition> wanted = works ? read_definitions(found.generation) : std::vector<Definition>{};
  const Clock::time_point changed_before = rules_.changed_at();
  if (works) rules_.reload();
  const Clock::duration busy_interval = read_busy_interval();
  transaction.commit();
  std::erase_if(sources_, [&wanted](const auto& source) { return std::erase(wanted, source->definition) == 0; });
  for (Definition& definition : wanted) {
    if (shared::Source* entry = shared::add_source(definition.name.c_str()))
      sources_.push_back(std::make_unique<Source>(std::move(definition), entry, sockets_, rules_));
    else
      situation = {shared::WorkerState::backing_off, Code::max_sources,
                   "this server has " + std::to_string(shared::max_sources) + " sources already: use a further relay"};
  }
  for (const auto& source : sources_) source->set_busy_interval(busy_interval);
  const auto keeps_rules = [this](const auto& source) {
    return source->definition.name == rules_.keeper() && source->definition.options;
  };
  if (std::ranges::none_of(sources_, keeps_rules)) rules_.lose_keeper();
  if (is_announced || rules_.changed_at() != changed_before)
    for (const auto& source : sources_) source->look_again();
  error_.clear();
  after_error_.at_once();
  shared::set_worker_state(place_.slot, situation.state, situation.code, situation.reason.c_str());
}

long Relay::sleep_ms() const {
  const auto now = Clock::now();
  Clock::time_point wake = std::max(process::control_changed ? now : reload_at_, after_error_.at());
  for (const auto& source : sources_) wake = std::min(wake, source->next());
  return std::chrono::ceil<std::chrono::milliseconds>(std::max(wake, now) - now).count();
}

void Relay::back_off(const char* why) {
  after_error_.later();
  process::control_changed = true;
  error_ = why;
  shared::set_worker_state(place_.slot, shared::WorkerState::backing_off, Code::error, why);
}

}  // namespace
}  // namespace outbox::relay

void outbox_relay_main(Datum /*argument*/) {
  using namespace outbox;
  const process::Place place = process::begin();
  // libpq would offer this password to every source that has none. In the image it is that of the relay's own superuser.
  unsetenv("PGPASSWORD");
  // To plan for an array of thousands of ids takes longer than to look them up.
  SetConfigOption("plan_cache_mode", "force_generic_plan", PGC_SUSET, PGC_S_OVERRIDE);
  // The last rules are saved during a shutdown, when no parallel worker can start.
  SetConfigOption("max_parallel_workers_per_gather", "0", PGC_SUSET, PGC_S_OVERRIDE);
  // Not in the middle of a turn: the sources are handed over first, see base/process/job.cpp.
  pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
  pg::on_relation_change(relay::note_rule_change);
  process::live(place, [](const process::Place& taken) -> process::Job* { return new relay::Relay(taken); });
  proc_exit(0);
}
