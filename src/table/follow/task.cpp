#include "table/follow/task.hpp"

#include <utility>

#include "base/pg/error.hpp"
#include "base/pg/hide_values.hpp"
#include "base/process/errand.hpp"

namespace outbox::follow {

// The text reaches alerts and the server log, so it must quote no value of a row. The innermost line of the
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
  Failure failure{unpack_sql_state(sqlstate), text};
  MemoryContextDelete(MemoryContextSwitchTo(TopMemoryContext));
  pg::recover(false);
  return failure;
}

void run_task(Oid role, Oid table, const std::string& check, const std::function<bool()>& work,
              const std::function<void(const Outcome&)>& store) {
  // The errand is released after its outcome is stored, since that may end the process.
  struct Released : process::Errand {
    ~Released() { release(); }
  } errand;
  Outcome outcome;
  try {
    pg::call([&] {
      errand.start(role, table, check.c_str());
      pg::enter([&] { outcome.is_done = work(); });
      errand.finish();
    });
  } catch (const pg::ErrorInFlight&) {
    outcome.failure = take_failure();
  }
  store(outcome);
}

}  // namespace outbox::follow
