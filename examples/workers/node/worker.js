// Runs a handler for each record of a consumer's inboxes. Copy this file as it is: service.js shows its use.
//
// One connection waits for records, extends leases and reports failures. Each handler gets a connection of a pool,
// and its transaction also completes the record. So a record takes effect once.
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

const LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = $1 AND error_code = '57014'";
const TRACEPARENT = /^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$/;
const ADD_HEADERS = `SELECT set_config('outbox.headers', jsonb_strip_nulls(
  coalesce(nullif(current_setting('outbox.headers', true), ''), '{}')::jsonb || $1::jsonb)::text, true)`;

const seconds = () => performance.now() / 1000;
// For the log. It has neither the key nor the payload, which may be personal data.
const nameOf = ({ record_id, subscription, topic, partition, offset }) =>
  `record ${record_id} of ${subscription} (${topic}, partition ${partition}, offset ${offset})`;
const ignore = () => {}; // For the event of a lost connection, which would end the process. The next query fails too.

/** A handler throws this to make its record a dead record at once. */
export class DoNotRetry extends Error {}

export class Worker {
  #jobs = new Set();
  #suspect; // A job whose record may kill the process. No other begins beside it.
  #stopping = false;
  #wake = ignore;

  /**
   * `handlers` has an async (db, record) => result for each subscription. The result is published in the answer, so
   * return nothing, or something that can be written as JSON. `(db) => db.query(…)` would publish the query's whole result.
   * The lease of long work is extended by `leaseTime` seconds at a time, until it has run for `longestWork` seconds.
   */
  constructor(consumer, handlers, { concurrency = 8, leaseTime = 30, longestWork = 15 * 60, log = console } = {}) {
    Object.assign(this, { consumer, handlers, concurrency, leaseTime, longestWork, log });
  }

  /** Works until SIGTERM or SIGINT, and resolves when the running handlers have finished. */
  async run(connectionString) {
    for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => (this.#stopping = true));
    const settings = { connectionString, connectionTimeoutMillis: 10_000, keepAlive: true, keepAliveInitialDelayMillis: 10_000 };
    const pool = new pg.Pool({ ...settings, max: this.concurrency });
    pool.on('error', ignore).on('connect', (db) => db.on('error', ignore));
    while (!this.#stopping || [...this.#jobs].some((job) => !job.isDone)) {
      const db = new pg.Client({ ...settings, query_timeout: 20_000 }).on('error', ignore);
      try {
        await db.connect();
        while (this.#jobs.size > 0 || !this.#stopping) {
          await this.#lookAfterJobs(db);
          await this.#startJobs(db, pool);
        }
      } catch (error) {
        this.log.warn(`connecting again in a second: ${error}`);
        await sleep(1000);
      }
      await db.end();
    }
    await pool.end();
  }

  /** For tests: handles all records in the transaction of `db`. Returns the handlers' results, or throws their error. */
  async drain(db) {
    const results = [];
    for (;;) {
      const [record] = await this.#receive(db, 1, '0');
      if (!record) return results;
      await db.query('SAVEPOINT outbox_drain');
      try {
        await this.#passTraceOn(db, record);
        results.push(await this.#handle(db, record));
      } catch (error) {
        await db.query('ROLLBACK TO outbox_drain');
        await db.query("SELECT outbox.snooze($1, '0')", [record.lease]); // A leased record would block its key.
        throw error;
      }
    }
  }

  async #receive(db, most, wait) {
    // The isolation level is set for this one call, since behind PgBouncer a session's setting would reach other clients.
    const [, { rows }] = await db.query(`SET transaction_isolation = 'read committed';
      SELECT * FROM outbox.receive(${db.escapeLiteral(this.consumer)}, ${most}, '${wait}')`);
    return rows;
  }

  async #startJobs(db, pool) {
    const runsAlone = this.#jobs.has(this.#suspect) && seconds() - this.#suspect.began < this.leaseTime;
    if (this.#stopping || runsAlone || this.#jobs.size === this.concurrency) {
      if ([...this.#jobs].some((job) => job.isDone)) return;
      await Promise.race([sleep(200), new Promise((resolve) => (this.#wake = resolve))]);
      return;
    }
    const records = await this.#receive(db, this.concurrency - this.#jobs.size, '1 s');
    for (const record of records) {
      if ([...this.#jobs].some((job) => job.record.record_id === record.record_id && !job.isDone)) {
        // A handler that hangs would otherwise take one more place with each attempt.
        await this.#call(db, "fail($1, 'the handler of an earlier attempt still runs', true, 'StillRunning')", [record.lease]);
        continue;
      }
      const job = { record, began: seconds(), extendAt: seconds() + 1, isDone: false };
      this.#jobs.add(job);
      this.#work(pool, record).then((giveBack) => {
        Object.assign(job, { isDone: true, giveBack });
        this.#wake();
      });
      if (records.length === 1 && record.attempt >= 3) {
        const { rowCount } = await db.query(LEASE_RAN_OUT, [record.record_id]);
        if (rowCount > 0) this.#suspect = job;
      }
    }
  }

  async #lookAfterJobs(db) {
    for (const job of this.#jobs) {
      if (job.isDone) {
        if (job.giveBack) await this.#call(db, ...job.giveBack);
        this.#jobs.delete(job);
      } else if (seconds() >= job.extendAt && seconds() - job.began > this.longestWork) {
        this.log.error(`${nameOf(job.record)} takes too long, so its lease will run out`);
        job.extendAt = Infinity;
      } else if (seconds() >= job.extendAt) {
        await this.#call(db, 'extend_lease($1, $2)', [job.record.lease, `${this.leaseTime} s`]);
        job.extendAt = seconds() + this.leaseTime / 3;
      }
    }
  }

  async #call(db, call, params) {
    try {
      // A handler that hangs in its commit has locked its record. Waiting for it would let the other leases run out.
      await db.query(`SELECT set_config('lock_timeout', '100ms', true), outbox.${call}`, params);
    } catch (error) {
      await db.query('SELECT'); // Throws if the connection is lost. The call is then repeated on the next one.
      this.log.warn(`outbox.${call} has failed: ${error}`);
    }
  }

  /** Returns the call that gives the record back, and its parameters, unless the record is finished. */
  async #work(pool, record) {
    if (this.#stopping) return ["snooze($1, '0')", [record.lease]];
    if (!Object.hasOwn(this.handlers, record.subscription)) {
      this.log.warn(`subscription ${record.subscription} has no handler here, so its record is left to other workers`);
      await sleep(1000); // The record keeps its place, or the worker would spin over the whole backlog.
      return ["snooze($1, '1 min')", [record.lease]];
    }
    let db;
    let hasBegun = false;
    try {
      db = await pool.connect();
      await db.query('BEGIN');
      await this.#passTraceOn(db, record);
      hasBegun = true;
      await this.#handle(db, record);
      await db.query('COMMIT');
      db.release();
    } catch (error) {
      await db?.query('ROLLBACK').then(() => db.release(), (lost) => db.release(lost));
      if (error?.code === 'OX003') {
        this.log.info(`${nameOf(record)} was finished elsewhere`);
        return;
      }
      this.log.error(`${nameOf(record)} has failed in attempt ${record.attempt}:`, error);
      // A lost connection is not the record's fault, so it keeps its attempt.
      if (!hasBegun) return ["snooze($1, '1 s')", [record.lease]];
      const reason = String(error?.message ?? error).replaceAll('\0', ' '); // PostgreSQL's text cannot have that byte.
      return ['fail($1, $2, $3, $4)', [record.lease, reason, !(error instanceof DoNotRetry), error?.constructor?.name]];
    }
  }

  async #passTraceOn(db, record) {
    const traceparent = record.headers?.traceparent; // Anybody may have written it, so its form is checked.
    const isValid = typeof traceparent === 'string' && TRACEPARENT.test(traceparent);
    await db.query(ADD_HEADERS, [JSON.stringify({ traceparent: isValid ? traceparent : null })]);
  }

  async #handle(db, record) {
    const result = await this.handlers[record.subscription](db, record);
    await db.query('SELECT outbox.complete($1, $2::jsonb)', [record.lease, JSON.stringify(result ?? undefined)]);
    return result;
  }
}
