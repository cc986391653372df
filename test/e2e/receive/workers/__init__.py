"""How test_workers.py builds programs on the packages of clients/. Each module that LANGUAGES names is for one language.

A module has SERVICES, EXAMPLES and UNIT_TESTS. Each maps a name to a function that builds a program in an empty folder, and returns
the command to run there. The function raises cache.Unavailable if it cannot get its tools or packages.

EXAMPLES are the services of examples/workers. UNIT_TESTS test handlers in a transaction that rolls back. Both read DATABASE_URL.

SERVICES are test services, one for each driver and ORM, and some more for single tests. billing.py says which tests each one runs.
Those of the drivers and ORMs read DATABASE_URL, CONCURRENCY, LEASE_SECONDS and LONGEST_WORK_SECONDS. They have one handler for the
subscriptions deposits, refunds and closures of the consumer billing. Its payload is a JSON object:

    n           It inserts a row with n into `effects`, enqueues the payload to `receipts` under the record's key, and returns {"n": n}.
    inner       It writes in a transaction that it opens as its ORM's manual says. With "rollback", a first one is rolled back.
    level       That transaction asks for this isolation level.
    before      SQL statements that it runs before it writes.
    after       Those that it runs afterwards. It ignores their errors if `careless` is set.
    commit      It then calls the commit of its driver, if it can reach one.
    call        It then gets this URL. If the answer is 429, it has the record retried after the time that the answer names.
    sleep_ms    It then sleeps.
    fail_until  It then fails if the attempt is at most this.
    give_up     It fails with this message, and is not tried again.
    code        It fails with this code.
    timestamp   It fails unless the record has this one, in milliseconds.

The subscriptions that BATCHES lists, with spaces between, get a batch handler instead. It does the same for each record in turn.
ISOLATION and MAX_RECORDS set the worker's options. With PASSWORD_FILE,
each connection of the worker has the password that this file has at the time.
With CONTROL_PORT the service is an application that starts the worker, and connects to that port. It answers each line with whether the
worker is healthy, and first stops the worker if the line is "stop".
"""

LANGUAGES = ("python", "node", "go", "java")
