"""How test_example_workers.py builds the programs of examples/workers. Each module here is for one language.

A module has VARIANTS, and may have EXAMPLES and UNIT_TESTS. Each maps a name to a function that builds a program in an empty folder, and
returns the command to run there. The function raises cache.Unavailable if it cannot get its tools or packages.

EXAMPLES are the example services. UNIT_TESTS test their handlers in a transaction that rolls back. Both read DATABASE_URL.

VARIANTS are test services on the unchanged example worker. They read DATABASE_URL, CONCURRENCY, LEASE_SECONDS and LONGEST_WORK_SECONDS,
and have one handler for the subscriptions deposits, refunds and closures of the consumer billing. Its payload is {"n": …, "sleep_ms": …,
"fail_until": …}. It inserts a row into `effects`, enqueues the payload to `receipts` under the record's key, sleeps, fails if the attempt
is at most fail_until, and returns {"n": n}.
"""
