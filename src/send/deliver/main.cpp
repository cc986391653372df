// The process around the worker that publishes.
#include "base/net/heap.hpp"
#include "send/deliver/worker.hpp"

extern "C" PGDLLEXPORT void outbox_worker_main(Datum argument);

void outbox_worker_main(Datum) {
  using namespace outbox;
  net::keep_large_blocks_apart();  // for the batches of a rush
  const process::Place place = process::begin();
  // Not in the middle of a turn: what Kafka has acknowledged is written down first, see base/process/job.cpp.
  pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
  process::live(place, [](const process::Place& taken) -> process::Job* { return new deliver::Worker(taken); });
  // DROP EXTENSION
  pg_atomic_write_u32(&place.database->abandoned, 1);
  proc_exit(0);
}
