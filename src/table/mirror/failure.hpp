// Tells whose fault an error in a mirror's try is, and words it. Server code.
#pragma once

#include "table/mirror/misfit.hpp"
#include "table/mirror/target.hpp"

namespace outbox::mirror {

// `is_reading`: the error came from converting a record, and not from writing it.
bool is_fault_of_record(const ErrorData& error, bool is_reading);
// For a try with a timeout: whether it was cancelled before that.
bool is_cancel_request(const ErrorData& error);
bool is_conflict(const ErrorData& error);

[[noreturn]] void raise_misfit(const Misfit& misfit);
// For an error from writing, which may quote the table's own columns, or whatever its triggers have read.
void hide_values_of_table(ErrorData& error, Oid owner, bool is_resend);
// Adds the column, which may be nullptr, and the remedy.
void explain_failure(ErrorData& error, const Column* column);

// For an error that is not the record's. It goes to the server log and to alerts, so it loses the parts that could quote a value.
[[noreturn]] void raise_for_all(ErrorData& error);
[[noreturn]] void raise_timeout(int timeout_ms);
[[noreturn]] void raise_no_registry(int32 partition, int64 offset);
// For the caller of outbox.resend_record(). The server log gets nothing of it.
[[noreturn]] void raise_for_caller(ErrorData& error);

}  // namespace outbox::mirror
