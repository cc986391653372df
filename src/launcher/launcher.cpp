// The launcher, one a server: finds the databases that have the extension and keeps workers and a maintenance process
// running for each. It is connected to no database. Each turn it compares what should run with what runs; it does not only
// react. What is planned is planned by a clock that nobody sets.
#include <algorithm>
#include <chrono>
#include <vector>

#include "base/pg/error.hpp"
#include "base/process/process.hpp"
#include "base/process/retry.hpp"
#include "base/shared/shared.hpp"
#include "launcher/probes.hpp"
#include "settings.hpp"
#include "write/log/other_server.hpp"

extern "C" {
PGDLLEXPORT void outbox_launcher_main(Datum argument);
}

namespace outbox::launcher {

namespace {

using namespace std::chrono_literals;
using Clock = process::Retry::Clock;

constexpr auto scan_interval = 30s;
constexpr auto no_slot_pause = 5s;  // where max_worker_processes is used up
constexpr auto first_probe = 10s;

// One process of one database.
struct Child {
  BackgroundWorkerHandle* handle = nullptr;
  process::Retry start{500ms, 30s};
};

// One slot of shared memory as the launcher keeps it.
struct Served {
  Oid database = InvalidOid;
  std::vector<Child> children;  // in the order of shared::worker_at(); the archive process is maintenance's own
};

pid_t pid_of(shared::Database* database, int process) {
  return static_cast<pid_t>(pg_atomic_read_u32(&shared::worker_at(database, process)->pid));
}

// Lifetime: the launcher process, which owns it.
class Launcher {
 public:
  Launcher() : served_(static_cast<std::size_t>(settings::max_databases)) {
    for (Served& each : served_) each.children.resize(static_cast<std::size_t>(shared::last_consumer()) + 1);
    // After a crash of the server: should a worker be the cause, sessions have some time between two crashes.
    constexpr long start_up_ms = 10'000;
    if (TimestampDifferenceMilliseconds(PgStartTime, shared::get()->initialized_at) > start_up_ms)
      not_before_ = Clock::now() + 1500ms;
  }

  void turn() {
    const auto now = Clock::now();
    if (pg_atomic_exchange_u32(&shared::get()->databases_changed, 0) != 0 || now >= next_scan_) {
      next_scan_ = now + scan_interval;
      scan();
    }
    for (int i = 0; i < settings::max_databases; i++) look_after(i);
    probes_.note_end();
    start_what_is_missing();
  }

  [[nodiscard]] long sleep_ms() const {
    const auto now = Clock::now();
    Clock::time_point start = probes_.next_start();
    for (int i = 0; i < settings::max_databases; i++)
      for (int process = 0; process <= last_to_start(); process++)
        if (is_missing(i, process)) start = std::min(start, start_at(i, process));
    if (last_to_start() == 0) start = std::min(start, first_probe_until_);
    const auto wake = std::min(next_scan_, std::max(start, no_slot_until_));
    return std::max(std::chrono::ceil<std::chrono::milliseconds>(wake - now), 10ms).count();
  }

 private:
  void scan() {
    const std::vector<Oid> databases = databases_to_serve();
    probes_.know(databases);
    gone_.clear();
    for (int i = 0; i < settings::max_databases; i++) {
      const Oid oid = pg_atomic_read_u32(&shared::database_at(i)->oid);
      if (OidIsValid(oid) && std::ranges::find(databases, oid) == databases.end()) gone_.push_back(oid);
    }
  }
  [[nodiscard]] bool is_gone(Oid database) const { return std::ranges::find(gone_, database) != gone_.end(); }

  [[nodiscard]] Served& served(int index) { return served_[static_cast<std::size_t>(index)]; }
  [[nodiscard]] const Child& child(int index, int process) const {
    return served_[static_cast<std::size_t>(index)].children[static_cast<std::size_t>(process)];
  }

  // Ends what should not run, and notes what has ended.
  void look_after(int index) {
    Served& of = served(index);
    shared::Database* database = shared::database_at(index);
    const Oid oid = pg_atomic_read_u32(&database->oid);
    const bool gone = is_gone(oid);
    const bool abandoned = pg_atomic_read_u32(&database->abandoned) != 0;
    const bool all = gone || abandoned || of.database != oid;
    bool any = false;
    // The highest number first: the lowest keep what they have.
    for (int process = shared::last_consumer(); process >= 0; process--) {
      Child& child = of.children[static_cast<std::size_t>(process)];
      const bool unwanted = all || !shared::is_expected(database, process);
      if (!process::is_running(child.handle)) {
        if (child.handle) ended(child, database, process, of.database == oid);
      } else {
        any = true;
        if (unwanted) TerminateBackgroundWorker(child.handle);
      }
    }
    if (of.database != oid && !any) served_another(of, oid);
    end_strangers(database, gone || abandoned);
    if ((gone || abandoned) && !any && !shared::someone_there(database)) give_up(database, oid, gone);
  }

  // A database lost its slot when our processes found no extension; one created at that very moment is found by a probe.
  void served_another(Served& of, Oid oid) {
    probes_.forget(of.database);
    if (pg_atomic_exchange_u32(&shared::get()->claims_refused, 0) != 0) probes_.forget_all();
    next_scan_ = {};
    of.database = oid;
    for (Child& each : of.children) each = Child{};
  }

  // What an earlier launcher or a maintenance process started is not ours to wait for, but it wakes us when it leaves.
  static void end_strangers(shared::Database* database, bool all) {
    for (int process = shared::processes_each() - 1; process >= 0; process--) {
      const bool unwanted = all || (!shared::role_at(process).on_demand && !shared::is_expected(database, process));
      const pid_t pid = pid_of(database, process);
      if (unwanted && pid != 0) kill(pid, SIGTERM);
    }
  }

  // Only an empty slot may be given to another database.
  void give_up(shared::Database* database, Oid oid, bool gone) {
    if (gone) {
      pg::call([database] { shared::release(database); });
      std::erase(gone_, oid);
    } else {
      (void)pg::call([database] { return shared::release_abandoned(database); });
    }
    next_scan_ = {};
  }

  // In the order in which they need a slot of max_worker_processes, of which there may be too few: the first worker of each
  // database, probes, further workers, maintenance, the relay, the follower, consumers.
  void start_what_is_missing() {
    no_slot_until_ = {};
    for (int i = 0; i < settings::max_databases; i++) start_if_due(i, 0);
    if (!lacks_slot() && !probes_.start_next()) note_no_slot();
    pg_atomic_write_u32(&shared::get()->probe_lacks_slot, lacks_slot() ? 1 : 0);
    // Parallel queries take all slots for a moment, which is no reason to end a process.
    displace_at_ = lacks_slot() ? std::min(displace_at_, no_slot_until_) : Clock::time_point::max();
    if (Clock::now() >= displace_at_) free_a_slot();
    for (int process = 1; process <= last_to_start(); process++)
      for (int i = 0; i < settings::max_databases; i++) start_if_due(i, process);
  }

  // A database without a worker publishes nothing, so first workers and probes displace the process that is last in
  // that order. The choice is the same until that process has ended, so only one ends at a time.
  void free_a_slot() {
    for (int process = shared::last_consumer(); process > 0; process--)
      for (int i = settings::max_databases - 1; i >= 0; i--)
        if (process::is_running(child(i, process).handle)) return TerminateBackgroundWorker(child(i, process).handle);
  }

  // After the start of the server databases are found one after the other, and each may need its first worker: until all were looked
  // into only first workers are started, but for a limited time, as there may be thousands, or one that is locked.
  [[nodiscard]] int last_to_start() const {
    return probes_.is_probing() && Clock::now() < first_probe_until_ ? 0 : shared::last_consumer();
  }

  // A process that lacks a slot is tried again in the next turn, which comes after this pause at the latest.
  void note_no_slot() { no_slot_until_ = Clock::now() + no_slot_pause; }
  [[nodiscard]] bool lacks_slot() const { return Clock::now() < no_slot_until_; }

  [[nodiscard]] bool is_missing(int index, int process) const {
    shared::Database* database = shared::database_at(index);
    const Oid oid = pg_atomic_read_u32(&database->oid);
    // While somebody needs the database alone, its end wakes us.
    const bool alone = pg_atomic_read_u32(&database->evictions) != 0 || pg_atomic_read_u32(&database->abandoned) != 0;
    return OidIsValid(oid) && !alone && served_[static_cast<std::size_t>(index)].database == oid &&
           shared::is_expected(database, process) && !process::is_running(child(index, process).handle) &&
           pid_of(database, process) == 0 && !is_gone(oid);
  }

  [[nodiscard]] Clock::time_point start_at(int index, int process) const {
    return std::max(child(index, process).start.at(), not_before_);
  }

  void start_if_due(int index, int process) {
    if (!is_missing(index, process) || Clock::now() < start_at(index, process)) return;
    if (!lacks_slot()) {
      Child& child = served(index).children[static_cast<std::size_t>(process)];
      child.handle = process::start_process(served(index).database, index, process);
      if (child.handle) return;
      note_no_slot();
    }
    show(shared::database_at(index), process, Code::no_process_slot, process::no_process_slot);
  }

  // A process that ends before it has done anything is started again later and later; one that was terminated, at once.
  void ended(Child& child, shared::Database* database, int process, bool served) {
    pfree(child.handle);
    child.handle = nullptr;
    if (pg_atomic_exchange_u32(&shared::worker_at(database, process)->healthy, 0) != 0)
      child.start.at_once();
    else
      child.start.later();
    if (served)
      show(database, process, Code::ended, "the process has ended and will be started again, see the server log");
  }

  static void show(shared::Database* database, int process, Code code, const char* reason) {
    pg::call([=] {
      shared::set_worker_state(shared::worker_at(database, process), shared::WorkerState::not_running, code, reason);
    });
  }

  std::vector<Served> served_;
  std::vector<Oid> gone_;  // databases that still have their slot: dropped, or no longer to be connected to
  Probes probes_;
  Clock::time_point no_slot_until_{};  // set when this turn has found max_worker_processes used up
  Clock::time_point displace_at_ = Clock::time_point::max();  // if a first worker or a probe lacks a slot until then
  Clock::time_point not_before_{};
  Clock::time_point first_probe_until_ = Clock::now() + first_probe;
  Clock::time_point next_scan_{};
};

void leave(int, Datum) {
  shared::get()->launcher = nullptr;
  pg_atomic_write_u32(&shared::get()->launcher_pid, 0);
}

void show_synchronous_commit() {
  pg_atomic_write_u32(&shared::get()->commits_are_local, synchronous_commit <= SYNCHRONOUS_COMMIT_LOCAL_FLUSH ? 1 : 0);
}

void run_launcher() {
  Launcher launcher;
  process::Retry after_error{1s, 1s};
  for (;;) {
    try {
      const bool pauses = !after_error.due();
      if (!pauses) launcher.turn();
      const long sleep = pauses ? 100 : launcher.sleep_ms();
      pg::call([sleep] {
        (void)WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, sleep, PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        CHECK_FOR_INTERRUPTS();
        if (ConfigReloadPending) {
          ConfigReloadPending = false;
          ProcessConfigFile(PGC_SIGHUP);
          show_synchronous_commit();
        }
      });
    } catch (const pg::ErrorInFlight&) {
      pg::recover();
      after_error.later();
    }
  }
}

}  // namespace
}  // namespace outbox::launcher

void outbox_launcher_main(Datum) {
  using namespace outbox;
  process::take_signals();
  process::fix_transactions();
  BackgroundWorkerInitializeConnection(nullptr, nullptr, 0);
  launcher::show_synchronous_commit();
  log::note_end_of_recovery();
  if (pg_atomic_read_u64(&shared::get()->first_xid) == 0)
    pg_atomic_write_u64(&shared::get()->first_xid, U64FromFullTransactionId(ReadNextFullTransactionId()));
  shared::get()->launcher = MyLatch;
  pg_atomic_write_u32(&shared::get()->launcher_pid, static_cast<uint32>(MyProcPid));
  on_shmem_exit(launcher::leave, 0);
  try {
    launcher::run_launcher();
  } catch (...) {  // What leaves this function aborts the process, and with it every session.
    elog(LOG, "outbox launcher ends: %s", pg::exception_text());
  }
  proc_exit(1);
}
