// The processes of the extension and how they come and go.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::process {

// From _PG_init, in shared_preload_libraries.
void register_launcher();
void define_eviction_callback();

// Ends the processes of a database, other than the caller, and waits for that. They come back when this transaction has
// ended. Server code, with shared memory.
void take_alone(Oid oid);

// First thing in a process of ours that lives on: it hears of reloads from here on, and of one that it was too young to hear of.
// Server code.
void take_signals();

// Before a process of ours connects: its transactions are what it needs, whatever the server, the database or the role have
// set. Serializable, read-only and deferrable ones would wait for others. Server code.
void fix_transactions();

struct Start {
  const char* function;
  const char* type;
  Oid database;
  int32 slot = 0;     // of the database in shared memory
  int32 process = 0;  // its place among the database's processes
};
// What the new process finds in bgw_extra.
struct Given {
  Oid database;
  int32 slot;
  int32 process;
};
Given given();
constexpr const char* no_process_slot = "all slots of max_worker_processes are in use: raise it and restart the server";
// Null, and a warning now and then, if max_worker_processes is used up. C++ code.
BackgroundWorkerHandle* start_process(const Start& start);
// The same for the process of a place in shared memory.
BackgroundWorkerHandle* start_process(Oid database, int32 slot, int32 process);
// Also when it is only about to start. False for null.
bool is_running(BackgroundWorkerHandle* handle);

}  // namespace outbox::process
