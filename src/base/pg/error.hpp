// Two error worlds, one border.
//
// Server code may ereport(): the error jumps (siglongjmp) past every destructor. C++ code throws. So code here is one or
// the other:
//  - server code owns nothing that needs a destructor. It is reached through pg::call() only, or is marked `server code`
//    at the top of its file, which means that all of its callers are inside a pg::call() already.
//  - C++ code calls the server inside pg::call(lambda) and sees a server error as the empty exception ErrorInFlight; the
//    error's data stays on the server's error stack.
// The server enters C++ through pg::boundary<Fn>(), which turns ErrorInFlight and exceptions into a server error again.
#pragma once

#include <concepts>
#include <exception>
#include <new>
#include <type_traits>

#include "base/pg/postgres.hpp"
#include "base/pg/sql_version.hpp"

namespace outbox::pg {

struct ErrorInFlight {};

// Where the next error jumps to, and who adds its context. Both point into stack frames, and neither a jump nor an exception takes
// them back when it leaves those frames.
struct ErrorStacks {
  sigjmp_buf* handler = PG_exception_stack;
  ErrorContextCallback* context = error_context_stack;

  void restore() const {
    PG_exception_stack = handler;
    error_context_stack = context;
  }
};

template <class T>
concept JumpSafe = std::is_void_v<T> || std::is_trivially_destructible_v<T>;

// The jump lands in this frame and skips the closure, so neither it nor its result may need a destructor.
template <class F>
  requires JumpSafe<std::remove_cvref_t<F>> && JumpSafe<std::invoke_result_t<F&>>
auto call(F&& body) -> std::invoke_result_t<F&> {
  sigjmp_buf here;
  struct Restore : ErrorStacks {
    ~Restore() { restore(); }
  } const outer;
  if (sigsetjmp(here, 0) != 0) throw ErrorInFlight{};
  PG_exception_stack = &here;
  return body();
}

// Server code. `tell(about)` is called for whatever is reported in `body`, also by the server itself, and adds to it.
template <class F>
auto with_context(void (*tell)(void*), void* about, F&& body) {
  ErrorContextCallback context{error_context_stack, tell, about};
  error_context_stack = &context;
  const auto result = body();
  error_context_stack = context.previous;
  return result;
}

// For a catch block: what the exception says, whatever its type. The text lasts as long as that block.
const char* exception_text() noexcept;

// What a boundary keeps of an exception. It raises the error after the catch block, since a jump out of that would leak the exception.
struct Escaped {
  enum class Kind { server_error, out_of_memory, other } kind;
  char text[256];
};
Escaped current_escaped() noexcept;
[[noreturn]] void raise_escaped(const Escaped& escaped);

// Reports a mistake in our own code from either world: it throws in C++ code, and jumps in server code.
[[noreturn, gnu::format(__printf__, 1, 2)]] void raise_bug(const char* format, ...);

// Tells raise_bug() that exceptions are caught, as long as no further jump target is set. The mark is an entry of
// error_context_stack, since PostgreSQL takes that back after a jump, which a flag of ours would outlast.
struct CatchesExceptions : ErrorContextCallback {
  CatchesExceptions() : ErrorContextCallback{error_context_stack, add_nothing, PG_exception_stack} {
    error_context_stack = this;
  }
  static void add_nothing(void* jump_target);
};

template <Datum (*Fn)(FunctionCallInfo)>
Datum boundary(FunctionCallInfo fcinfo) {
  const ErrorStacks outer;
  Escaped escaped;
  CatchesExceptions mark;
  try {
    const Datum result = Fn(fcinfo);
    outer.restore();
    return result;
  } catch (...) {
    escaped = current_escaped();
  }
  outer.restore();
  raise_escaped(escaped);
}

template <class F>
Datum run_argument(FunctionCallInfo fcinfo) {
  (*reinterpret_cast<F*>(PG_GETARG_POINTER(0)))();
  return 0;
}

// Server code. Runs C++ code, as call() runs server code.
template <class F>
void enter(F body) {
  (void)DirectFunctionCall1(boundary<run_argument<F>>, PointerGetDatum(&body));
}

// Logs the error in flight at its own level and clears it; aborts the transaction with all its subtransactions. For the main loops
// of our workers. Not `loud`: without the log, for one that was just logged.
void recover(bool loud = true);
// The message and hint of the error in flight (the detail where that names what is in the way), cut to fit, without logging or
// clearing it.
void error_message(char* buffer, size_t size, int* sqlstate);

}  // namespace outbox::pg

// Defines the C symbol `symbol` for CREATE FUNCTION … AS 'MODULE_PATHNAME', 'symbol'; the body is C++ code.
// A call fails while the SQL of the database is too old for the library.
#define OUTBOX_FUNCTION(symbol, fn) OUTBOX_C_SYMBOL(symbol, fn, outbox::pg::refuse_too_old_sql())

// The same without that check, for what other statements call by the way. Its body must not depend on our SQL.
#define OUTBOX_FUNCTION_FOR_ANY_SQL(symbol, fn) OUTBOX_C_SYMBOL(symbol, fn, (void)0)

#define OUTBOX_C_SYMBOL(symbol, fn, check)    \
  extern "C" {                                \
  PGDLLEXPORT Datum symbol(PG_FUNCTION_ARGS); \
  PG_FUNCTION_INFO_V1(symbol);                \
  Datum symbol(PG_FUNCTION_ARGS) {            \
    check;                                    \
    return outbox::pg::boundary<fn>(fcinfo);  \
  }                                           \
  }                                           \
  static_assert(true)

// OUTBOX_FUNCTION for a body that is server code. That has no exceptions of its own, but one that passed it would restart the server.
#define OUTBOX_SERVER_FUNCTION(symbol, fn) OUTBOX_FUNCTION(symbol, fn)
