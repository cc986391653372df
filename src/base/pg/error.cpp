#include "base/pg/error.hpp"

#include <cstdarg>

#include "base/pg/text.hpp"

namespace outbox::pg {

const char* exception_text() noexcept {
  try {
    throw;
  } catch (const std::exception& e) {
    return e.what();
  } catch (...) {
    return "an exception of an unknown type";
  }
}

Escaped current_escaped() noexcept {
  Escaped escaped{Escaped::Kind::other, ""};
  try {
    throw;
  } catch (const ErrorInFlight&) {
    escaped.kind = Escaped::Kind::server_error;
  } catch (const std::bad_alloc&) {
    escaped.kind = Escaped::Kind::out_of_memory;
  } catch (...) {
    strlcpy(escaped.text, exception_text(), sizeof escaped.text);
  }
  return escaped;
}

void raise_escaped(const Escaped& escaped) {
  if (escaped.kind == Escaped::Kind::server_error) PG_RE_THROW();
  if (escaped.kind == Escaped::Kind::out_of_memory)
    ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
  ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("outbox: unexpected failure: %s", escaped.text)));
  pg_unreachable();
}

void CatchesExceptions::add_nothing(void* /*jump_target*/) {}

namespace {

ErrorContextCallback* innermost_mark() {
  ErrorContextCallback* entry = error_context_stack;
  while (entry && entry->callback != CatchesExceptions::add_nothing) entry = entry->previous;
  return entry;
}

}  // namespace

void raise_bug(const char* format, ...) {
  char text[256];
  va_list arguments;
  va_start(arguments, format);
  pg_vsnprintf(text, sizeof text, format, arguments);
  va_end(arguments);
  const auto raise = [&text] { elog(ERROR, "bug in outbox: %s", text); };
  if (const ErrorContextCallback* mark = innermost_mark(); mark && mark->arg == PG_exception_stack) call(raise);
  raise();
  pg_unreachable();
}

// HOLD_INTERRUPTS() counts a volatile up, which C++20 deprecates. Only clang warns about a macro of the server.
#ifdef __clang__
#pragma clang diagnostic ignored "-Wdeprecated-volatile"
#endif
void recover(bool loud) {
  HOLD_INTERRUPTS();
  error_context_stack = innermost_mark();
  if (loud) EmitErrorReport();
  AbortOutOfAnyTransaction();
  LWLockReleaseAll();
  MemoryContextSwitchTo(TopMemoryContext);
  FlushErrorState();
  RESUME_INTERRUPTS();
}

void error_message(char* buffer, size_t size, int* sqlstate) {
  // FreeErrorData() leaves some of the strings that CopyErrorData() makes.
  MemoryContext copy = AllocSetContextCreate(TopMemoryContext, "outbox error", ALLOCSET_SMALL_SIZES);
  MemoryContext before = MemoryContextSwitchTo(copy);
  ErrorData* error = CopyErrorData();
  // Which objects depend on it is in the detail; the hint would have the reader drop them, or the segment, by hand.
  const bool depends = error->sqlerrcode == ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST;
  const char* more = depends ? error->detail : error->hint;
  const int length =
      pg_snprintf(buffer, size, "%s%s%s", error->message ? error->message : "", more ? ": " : "", more ? more : "");
  end_at_character(buffer, size, length);
  if (sqlstate) *sqlstate = error->sqlerrcode;
  MemoryContextSwitchTo(before);
  MemoryContextDelete(copy);
}

}  // namespace outbox::pg
