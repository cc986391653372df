#include "follow/task.hpp"

#include <optional>
#include <string>
#include <utility>

#include "capture/backfill/chunk.hpp"
#include "capture/backfill/steps.hpp"
#include "capture/state.hpp"
#include "compare/unasked.hpp"
#include "pg/error.hpp"
#include "pg/hide_values.hpp"
#include "process/errand.hpp"
#include "process/transaction.hpp"

namespace outbox::follow {

namespace {

using compare::Occasion;

// A row of outbox._next_task().
struct Task {
  std::string id;
  std::string work;
  std::string topic;
  std::string shown;
  Oid table;
  Oid role;
  bool is_of_copy;
  bool has_begun;
};

std::optional<Task> next_task() {
  static pg::Statement next{"SELECT * FROM outbox._next_task()"};
  std::optional<Task> task;
  const process::Transaction transaction(true);
  for (const pg::Row& row : pg::call([] { return next(); })) {
    const auto text = [&row](int column) { return pg::call([&] { return row.text(column); }); };
    task = {
        text(1),        text(2),       text(3), text(4), DatumGetObjectId(row.datum(5)), DatumGetObjectId(row.datum(6)),
        row.boolean(7), row.boolean(8)};
  }
  transaction.commit();
  return task;
}

// Server code. A large table is sent in slices, so that a new one need not wait for it. True if the backfill is complete.
bool backfill_for_a_while(const Task& task) {
  constexpr int slice_ms = 2000;
  const TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), slice_ms);
  bool has_begun = task.has_begun;
  bool is_complete = false;
  capture::run_steps([&] {
    if (has_begun && capture::waits_for_backlog())
      capture::pause_steps();
    else
      is_complete = capture::send_chunk(task.table, !std::exchange(has_begun, true)).finished;
    return !is_complete && GetCurrentTimestamp() < end;
  });
  return is_complete;
}

// Server code. Work that fits into one transaction is done by outbox._begin_task() itself. False if the task has more to do.
bool work_on(const Task& task) {
  if (!task.is_of_copy && (task.work == "complete" || task.work == "end")) compare::await_published(task.topic.c_str());
  const pg::Row order = capture::call_state("SELECT * FROM outbox._begin_task($1::uuid)", task.id.c_str())[0];
  enum : int { goes_on = 1, has_cause, deletes };
  if (!order.boolean(goes_on)) return true;
  if (task.work == "backfill") return backfill_for_a_while(task);

  const Occasion occasion = order.boolean(has_cause) ? Occasion::cause : Occasion::no_cause;
  if (!task.is_of_copy)
    compare::repair_unasked(task.table, occasion, order.boolean(deletes));
  else if (task.work == "repair")
    compare::repair_mirror_unasked(task.table, occasion, order.boolean(deletes));
  else
    compare::verify_mirror_unasked(task.table);
  return true;
}

struct Failure {
  int sqlstate = 0;
  std::string text;
};

// Takes the error in flight. Its text reaches alerts and the server log, so it must quote no value of a row. The innermost line of the
// context tells a RAISE of ours from one in a function of the table.
Failure take_failure() {
  const auto [sqlstate, text] = pg::call([] {
    MemoryContextSwitchTo(AllocSetContextCreate(TopMemoryContext, "outbox error", ALLOCSET_SMALL_SIZES));
    ErrorData* error = CopyErrorData();
    const std::string_view context = error->context ? error->context : "";
    const bool is_ours = context.substr(0, context.find('\n')).find(" outbox._") != std::string_view::npos;
    if (error->sqlerrcode == ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST)
      error->hint = nullptr;  // It advises CASCADE. The detail names what is in the way.
    else
      pg::hide_values(*error, {.raised_text = is_ours});
    char* words = psprintf("%s.", error->message);
    for (const char* more : {error->detail, error->hint})
      if (more) words = psprintf("%s %s", words, more);
    return std::pair(error->sqlerrcode, words);
  });
  Failure failure{sqlstate, text};
  MemoryContextDelete(MemoryContextSwitchTo(TopMemoryContext));
  pg::recover(false);
  return failure;
}

void store_outcome(const Task& task, bool is_done, const std::optional<Failure>& failure) {
  const process::Transaction transaction(true);
  pg::call([&] {
    if (failure)
      pg::sql("SELECT outbox._fail_task($1::uuid, $2, $3)", task.id.c_str(), unpack_sql_state(failure->sqlstate),
              failure->text.c_str());
    else
      pg::sql("SELECT outbox._end_task($1::uuid, $2)", task.id.c_str(), is_done);
  });
  transaction.commit();
}

}  // namespace

bool run_next_task(shared::Worker* slot) {
  const std::optional<Task> next = next_task();
  if (!next) return false;
  const Task& task = *next;
  shared::set_worker_state(slot, shared::WorkerState::running, Code::none, task.shown.c_str());

  const std::string check = "SELECT outbox._check_task('" + task.id + "')";
  // The errand is released after its outcome is stored, since that may end the process.
  struct Released : process::Errand {
    ~Released() { release(); }
  } errand;
  bool is_done = false;
  std::optional<Failure> failure;
  try {
    pg::call([&] {
      // A chunk of a backfill locks its table itself, and keeps nothing of it for the next one.
      errand.start(task.role, task.work == "backfill" ? InvalidOid : task.table, check.c_str());
      is_done = work_on(task);
      errand.finish();
    });
  } catch (const pg::ErrorInFlight&) {
    failure = take_failure();
  }
  store_outcome(task, is_done, failure);
  return true;
}

}  // namespace outbox::follow
