// The archive process: started by maintenance when something is due, ends when it is done. Whatever takes long or hangs is
// done here, so only this hangs. C++ code.
#include "operate/maintain/archive.hpp"

#include <vector>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/drop.hpp"
#include "operate/maintain/maintenance.hpp"
#include "operate/maintain/payload_removal.hpp"
#include "settings.hpp"
#include "write/log/situation.hpp"

extern "C" PGDLLEXPORT void outbox_archive_main(Datum argument);

namespace outbox::maintain {

namespace {

using shared::WorkerState;

class Archive final : public process::Job {
 public:
  explicit Archive(const process::Place& place) : self_(place.slot) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override { return 0; }
  // Maintenance starts another one, later and later.
  void back_off(const char*) override { failed_ = true; }
  [[nodiscard]] bool says(const char*) const override { return false; }

 private:
  void read_log();
  bool remove_payloads(const log::Entry& entry);
  void keep(const log::Entry& entry);
  bool create_indexes(std::int32_t segment);
  void call_function(std::int32_t segment);
  void show(const char* what) const;

  shared::Worker* self_;
  bool failed_ = false;
  std::vector<log::Entry> to_keep_;
  std::vector<std::int32_t> to_index_;
  std::int32_t to_take_ = 0;
  std::int32_t removal_rules_ = 0;
};

void note_failed_removal(std::int32_t segment, const char* why) {
  process::Transaction transaction(true);
  pg::call([=] { pg::sql("SELECT outbox._note_removal($1, 0, $2)", segment, why); });
  transaction.commit();
}

// The worker reads the copies from then on (send/retry/stored_in.hpp), so it needs neither the payloads in the segment
// nor its lock.
void save_parked_for_removal(std::int32_t segment) {
  std::int64_t after = 0;
  for (bool more = true; more;) {
    process::Transaction transaction(true);
    more = save_some_parked(segment, &after);
    if (!more && pg::call([segment] { return save_parked(segment); }))
      pg::call([segment] { log::add_event(segment, "archived", 0, "parked saved"); });
    transaction.commit();
  }
}

bool Archive::turn(bool) {
  if (failed_) return false;
  show("looking for what is due");
  read_log();
  for (const log::Entry& entry : to_keep_) {
    bool is_removing = awaits_removal(entry, removal_rules_);
    try {
      if (is_removing && !remove_payloads(entry)) continue;
      is_removing = false;
      if (!entry.kept) keep(entry);
    } catch (const pg::ErrorInFlight&) {
      char why[512];
      pg::error_message(why, sizeof why, nullptr);
      pg::recover();
      if (is_removing) note_failed_removal(entry.row.segment, why);
    }
  }
  // The newest first, since most searches are for those. One is enough for a process, so that the other work does not wait.
  for (const std::int32_t segment : to_index_)
    if (create_indexes(segment)) break;
  // One call a process: what a function of the users leaves behind in its session meets nothing of ours, and no other call.
  if (to_take_ != 0) call_function(to_take_);
  return false;
}

void Archive::read_log() {
  process::Transaction transaction(true);
  const log::Situation situation = log::situation_of(pg::call([] {
    log::Catalogs found = log::read_catalogs();
    found.paused = false;
    return found;
  }));
  if (!situation.may_publish() || situation.extension_gone) return transaction.commit();
  const log::Log log = pg::call([] { return log::read_log(GetActiveSnapshot()); });
  const auto function = pg::call([] { return read_archive_function(GetActiveSnapshot()); });
  const bool calls = function.registered && settings::archive_mode == settings::archive_function;
  const TransactionId horizon = pg::call([] { return freeze_horizon(); });
  const TimestampTz now = GetCurrentTimestamp();
  removal_rules_ = pg::call([] { return read_removal_rules(); });
  for (int i = 0; i < log.count; i++) {
    const log::Entry& entry = log.entries[i];
    if (entry.row.state != log::State::drained) continue;
    if (is_to_keep(entry, removal_rules_) && can_be_frozen(entry, horizon)) to_keep_.push_back(entry);
    if (is_to_index(entry, removal_rules_)) to_index_.insert(to_index_.begin(), entry.row.segment);
    const TimestampTz due = function_due_at(entry, function.registered_at, now);
    if (calls && to_take_ == 0 && due != 0 && due <= now && OidIsValid(entry.messages)) to_take_ = entry.row.segment;
  }
  transaction.commit();
}

// False: not yet. Before the payloads go, every snapshot must show a copy of each message that it shows as parked. So the step that saves
// them is also taken where none is parked any more.
bool Archive::remove_payloads(const log::Entry& entry) {
  const std::int32_t segment = entry.row.segment;
  show(("removing payloads from segment " + std::to_string(segment)).c_str());
  process::Transaction transaction(true);
  const bool is_saved = TransactionIdIsValid(entry.parked_saved_by);
  if (!pg::call([&] {
        return ConditionalLockRelationOid(entry.messages, AccessShareLock) &&
               (!is_saved || TransactionIdPrecedes(entry.parked_saved_by, freeze_horizon()));
      })) {
    process::Transaction::abort();
    return false;
  }
  const Datum topics = pg::call([=] { return topics_to_remove(segment); });
  const bool must_save = topics != 0 && !is_saved;
  if (must_save || (topics != 0 && !pg::call([&] { return maintain::remove_payloads(entry, topics); }))) {
    process::Transaction::abort();
    if (must_save) save_parked_for_removal(segment);
    return false;
  }
  pg::call([&] { pg::sql("SELECT outbox._note_removal($1, $2, NULL)", segment, removal_rules_); });
  transaction.commit();
  return true;
}

void Archive::keep(const log::Entry& entry) {
  char what[64];
  pg_snprintf(what, sizeof what, "freezing segment %d", entry.row.segment);
  show(what);
  for (const Oid table : {entry.messages, entry.progress})
    if (OidIsValid(table)) pg::call([table] { freeze(table); });
  process::Transaction transaction(true);
  pg::call([&entry] { summarize_rest(entry.messages); });
  const bool done = pg::call([&entry] { return is_frozen(entry) && maintain::keep(entry.row.segment); });
  if (done)
    transaction.commit();
  else
    process::Transaction::abort();
}

// Its lock lets readers pass, and a drained segment has no writers.
bool Archive::create_indexes(std::int32_t segment) {
  show(("indexing segment " + std::to_string(segment)).c_str());
  try {
    process::Transaction transaction(true);
    const Oid table = pg::call([segment] { return pg::leaf_oid("_message", segment); });
    const bool is_free =
        OidIsValid(table) && pg::call([table] { return ConditionalLockRelationOid(table, ShareLock); });
    if (is_free) pg::call([segment] { pg::sql("SELECT outbox._index_segment($1)", segment); });
    transaction.commit();
    return is_free;
  } catch (const pg::ErrorInFlight&) {
    pg::recover();  // The other segments and the archive function do not wait for this one.
    return false;
  }
}

void Archive::call_function(std::int32_t segment) {
  char what[64];
  pg_snprintf(what, sizeof what, "the archive function takes segment %d", segment);
  show(what);
  try {
    pg::call([segment] { call_archive_function(segment); });
  } catch (const pg::ErrorInFlight&) {
    char why[512];
    pg::error_message(why, sizeof why, nullptr);
    pg::recover();
    process::Transaction transaction(true);
    pg::call([&] { note_failure(segment, why); });
    transaction.commit();
  }
}

void Archive::show(const char* what) const {
  shared::set_worker_state(self_, WorkerState::running, Code::none, what);
  pg::call([what] { pgstat_report_activity(STATE_RUNNING, what); });
}

// At the pace of autovacuum, not at that of a VACUUM that somebody waits for.
void work_gently() {
  const char* delay = GetConfigOption("autovacuum_vacuum_cost_delay", false, false);
  if (delay && strcmp(delay, "-1") != 0) SetConfigOption("vacuum_cost_delay", delay, PGC_SUSET, PGC_S_OVERRIDE);
}

}  // namespace
}  // namespace outbox::maintain

void outbox_archive_main(Datum) {
  using namespace outbox;
  const process::Place place = process::begin();
  pqsignal(SIGINT, StatementCancelHandler);  // pg_cancel_backend() for a function that hangs
  // What a function has taken is taken.
  SetConfigOption("synchronous_commit", "local", PGC_SUSET, PGC_S_OVERRIDE);
  maintain::work_gently();
  process::live(place, [](const process::Place& taken) -> process::Job* { return new maintain::Archive(taken); });
  proc_exit(0);
}
