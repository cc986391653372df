"""How test_workers.py builds programs on the packages of clients/. Each module that LANGUAGES names is for one language.

A module has VARIANTS, EXAMPLES and UNIT_TESTS. Each maps a name to a function that builds a program in an empty folder, and returns
the command to run there. The function raises cache.Unavailable if it cannot get its tools or packages.

EXAMPLES are the services of examples/workers. UNIT_TESTS test handlers in a transaction that rolls back. Both read DATABASE_URL.

VARIANTS are test services, one for each driver and ORM. They read DATABASE_URL, CONCURRENCY, LEASE_SECONDS and LONGEST_WORK_SECONDS,
and have one handler for the subscriptions deposits, refunds and closures of the consumer billing. Its payload is a JSON object:

    n           It inserts a row with n into `effects`, enqueues the payload to `receipts` under the record's key, and returns {"n": n}.
    inner       It writes in a transaction that it opens as its ORM's manual says. With "rollback", a first one is rolled back.
    before      SQL statements that it runs before it writes.
    after       Those that it runs afterwards. It ignores their errors if `careless` is set.
    commit      It then calls the commit of its driver, if it can reach one.
    sleep_ms    It then sleeps.
    fail_until  It then fails if the attempt is at most this.
    give_up     It fails with this message, and is not tried again.
    timestamp   It fails unless the record has this one, in milliseconds.
"""

LANGUAGES = ("python", "node", "go", "java")
