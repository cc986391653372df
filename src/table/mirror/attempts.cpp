#include "table/mirror/attempts.hpp"

#include "base/pg/error.hpp"
#include "receive/call/lock_wait.hpp"
#include "table/mirror/failure.hpp"

namespace outbox::mirror {

void set_setting(const char* name, const char* value) {
  if (strcmp(GetConfigOption(name, false, false), value) != 0)
    (void)set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
}

Attempts::Attempts(const Target& target, const consume::Handler& handler, int timeout_ms)
    : target_(target), handler_(handler), timeout_ms_(timeout_ms), of_attempt_(pg::call([] {
        return AllocSetContextCreate(CurrentMemoryContext, "outbox mirror", ALLOCSET_DEFAULT_SIZES);
      })) {}

ErrorData* Attempts::run(const std::function<void()>& body) {
  MemoryContext memory = CurrentMemoryContext;
  ResourceOwner resources = CurrentResourceOwner;
  ErrorData* error = nullptr;
  pg::call([this] {
    MemoryContextReset(of_attempt_);
    BeginInternalSubTransaction(nullptr);
    MemoryContextSwitchTo(of_attempt_);
    if (timeout_ms_ > 0) enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms_);
  });
  try {
    try {
      body();
    } catch (const Misfit& misfit) {
      pg::call([&misfit] { raise_misfit(misfit); });
    } catch (const std::bad_alloc&) {
      pg::call([] { ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory"))); });
    }
    pg::call([this] {
      if (timeout_ms_ > 0) disable_timeout(STATEMENT_TIMEOUT, true);
      CHECK_FOR_INTERRUPTS();
      consume::lock_wait::raise_if_ended();
      ReleaseCurrentSubTransaction();
    });
  } catch (const pg::ErrorInFlight&) {
    error = pg::call([this] {
      if (timeout_ms_ > 0) disable_timeout(STATEMENT_TIMEOUT, false);
      MemoryContextSwitchTo(of_attempt_);
      ErrorData* copy = CopyErrorData();
      FlushErrorState();
      RollbackAndReleaseCurrentSubTransaction();
      return copy;
    });
  }
  MemoryContextSwitchTo(memory);
  CurrentResourceOwner = resources;
  pg::call([this, error] {
    if (consume::lock_wait::was_ended()) consume::lock_wait::raise_if_ended();
    if (error && error->sqlerrcode == ERRCODE_QUERY_CANCELED && (timeout_ms_ == 0 || is_cancel_request(*error)))
      raise_for_all(*error);
  });
  return error;
}

// After an error the abort puts back all but the acting role.
void Attempts::as_table_owner(const std::function<void()>& body) const {
  const struct Restore {
    Oid before = pg::acting_role;
    ~Restore() { pg::acting_role = before; }
  } restore;
  const consume::Handler::Entered entered = pg::call([this] { return handler_.enter(target_.owner); });
  body();
  pg::call([&entered] { consume::Handler::leave(entered); });
}

void Attempts::with_fixed_formats(const std::function<void()>& body) const {
  const int level = pg::call([this] {
    const int inner = NewGUCNestLevel();
    constexpr std::pair<const char*, const char*> formats[] = {
        {"TimeZone", "UTC"},         {"IntervalStyle", "postgres"}, {"lc_monetary", "C"},    {"bytea_output", "hex"},
        {"extra_float_digits", "1"}, {"array_nulls", "on"},         {"xmloption", "content"}};
    for (const auto& [name, value] : formats) set_setting(name, value);
    set_setting("DateStyle", target_.date_style);
    return inner;
  });
  body();
  pg::call([level] { AtEOXact_GUC(true, level); });
}

}  // namespace outbox::mirror
