#include "operate/alert/watch.hpp"

#include <algorithm>
#include <cstdlib>

#include "base/net/heap.hpp"
#include "base/pg/sql.hpp"
#include "base/process/process.hpp"
#include "base/process/transaction.hpp"
#include "base/shared/sources.hpp"
#include "settings.hpp"

namespace outbox::alert {

using namespace std::chrono_literals;
using shared::WorkerState;

namespace {

constexpr int sqlstate_alert = MAKE_SQLSTATE('O', 'X', '0', '0', '1');
constexpr int sqlstate_over = MAKE_SQLSTATE('O', 'X', '0', '0', '2');

// It costs the events no attempt: they are due as soon as there is a slot.
void note_no_slot() {
  const process::Transaction transaction(true);
  pg::call([] {
    pg::sql(
        "UPDATE outbox._webhook_event e SET error = $1, first_failed_at = coalesce(e.first_failed_at, now()) "
        "FROM outbox._next_webhook_event n "
        "WHERE e.id = n.id AND n.next_attempt_at <= now() AND n.error IS DISTINCT FROM $1",
        process::no_process_slot);
  });
  transaction.commit();
}

}  // namespace

bool Watch::looks_well() const {
  const shared::Backlog backlog = shared::backlog_of(database_);
  constexpr TimestampTz on_its_way_us = 500'000;
  // A time in the future says nothing of how long the message has waited.
  if (backlog.oldest != 0 && std::abs(GetCurrentTimestamp() - backlog.oldest) >= on_its_way_us) return false;
  if (settings::backlog_limit > 0 && backlog.messages > 0) return false;
  LWLockAcquire(shared::get()->lock, LW_SHARED);
  bool well = !shared::any_source_has_trouble();
  for (int process = 0; process < shared::processes_each(); process++) {
    const WorkerState state = shared::worker_at(database_, process)->state;
    // Maintenance is `running` as long as a segment waits for something.
    const bool works = state == WorkerState::running && process != shared::place_of(shared::Role::maintenance);
    well &= !shared::is_in_long_call(shared::worker_at(database_, process));
    well &= shared::worker_at(database_, process)->code != Code::standby_gone;
    well &=
        !shared::is_expected(database_, process) || works || state == WorkerState::idle || state == WorkerState::paused;
  }
  LWLockRelease(shared::get()->lock);
  return well;
}

void Watch::turn() {
  const auto began = Clock::now();
  if (began < next_) return;
  try {
    if (again_ || !looks_well()) compare();
    error_.clear();
  } catch (const pg::ErrorInFlight&) {
    char text[512];
    pg::error_message(text, sizeof text, nullptr);
    pg::recover(error_ != text);
    error_ = text;
    again_ = true;
  }
  // A million dead letters take a while to count.
  const auto now = Clock::now();
  next_ = now + std::clamp<Clock::duration>((now - began) * 20, 1s, 10s);
}

void Watch::compare() {
  const process::Transaction transaction(true);
  const bool send = pg::call([this] {
    static pg::Statement statement{
        "SELECT c.again, c.send, e ->> 'status' = 'over', e ->> 'message' "
        "FROM outbox._compare_alerts() c LEFT JOIN unnest(c.told) e ON true"};
    const pg::Result rows = statement();
    for (const pg::Row& row : rows) {
      if (row.is_null(3)) continue;
      const bool over = row.boolean(3);
      ereport(over ? LOG : WARNING, (errcode(over ? sqlstate_over : sqlstate_alert), errmsg("%s", row.text(4))));
    }
    again_ = rows[0].boolean(1);
    return rows[0].boolean(2);
  });
  transaction.commit();
  net::trim_heap();  // The query takes more memory than all else in this process.
  if (send)
    start_webhooks();
  else
    start_.at_once();
}

void Watch::start_webhooks() {
  const int place = shared::place_of(shared::Role::webhook);
  if (!start_.due() || pg_atomic_read_u32(&shared::worker_at(database_, place)->pid) != 0) return;
  start_.later();
  if (BackgroundWorkerHandle* handle = process::start_process(MyDatabaseId, process::given().slot, place)) {
    pfree(handle);
    return;
  }
  start_.at_once();  // to ask for a slot costs nothing
  note_no_slot();
}

}  // namespace outbox::alert
