// The loop has one connection, on which it receives records, extends leases and gives records back.
// ../../README.md explains the rules, which the workers of all languages share.
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { type Connection, NoAnswer, Pool } from './connections.js';
import { type Change, Job, seconds } from './job.js';
import { type InboxRecord, nameOf, receive } from './record.js';
import { endIfReadOnly, READ_ONLY, sqlstateOf } from './transaction.js';
import type { Worker } from './worker.js';

const QUICK_WORK = 0.01; // Seconds for which the loop waits for a handler, before it waits in the server.
const SHORT_GAP = 0.001; // It waits this long for each further one.
const LONGEST_WAIT = '950 ms'; // Below a second, a common limit of statement_timeout and of the log of slow statements.
const IDLE_TIME = 10; // Seconds without a record after which the handlers' connections are closed, as in a pool of node-postgres.
const LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = $1 AND error_code = '57014'";

export class Loop {
  stopping = false;
  readonly #pool: Pool;
  #connection?: Connection;
  readonly #jobs = new Set<Job>(); // Each takes a place.
  #suspect?: Job; // Its record may kill the process, so no other job begins beside it.
  #lastStart = -Infinity;
  #wake?: () => void;

  constructor(private readonly worker: Worker<any>, connectionString?: string) {
    this.#pool = new Pool(connectionString);
  }

  async run(): Promise<void> {
    while (this.#jobs.size > 0 || !this.stopping) {
      try {
        await this.#turn();
      } catch (error) {
        await this.#recover(error);
        // The records that could not be given back come again when their leases have run out.
        if (this.stopping && this.#running().length === 0) break;
      }
    }
    this.#disconnect();
  }

  async #turn(): Promise<void> {
    await this.#lookAfterJobs();
    if (this.#jobs.size === 0 && seconds() - this.#lastStart > IDLE_TIME) this.#pool.closeIdle();
    const { consumer, concurrency, leaseTime } = this.worker;
    const runsAlone = this.#suspect && this.#jobs.has(this.#suspect) && seconds() - this.#suspect.beganAt < leaseTime;
    if (this.stopping || runsAlone || this.#jobs.size === concurrency) {
      if (!this.#hasEndedJobs()) await this.#nextEnd(0.2);
      return;
    }
    // The commit of a handler frees the next record of its key, which a receive that waits in a managed database finds late.
    const wait = seconds() - this.#lastStart < QUICK_WORK ? '0' : LONGEST_WAIT;
    const records = await this.#call((db) => receive(db, consumer, concurrency - this.#jobs.size, wait));
    for (const record of records) await this.#start(record, records.length === 1);
    await this.#awaitQuickWork();
  }

  async #start(record: InboxRecord, cameAlone: boolean): Promise<void> {
    const stillRuns = record.attempt > 1 && this.#running().some((other) => other.record.record_id === record.record_id);
    const job = new Job(record);
    this.#jobs.add(job);
    this.#lastStart = job.beganAt;
    void this.#work(job, stillRuns);
    if (cameAlone && record.attempt >= 3) {
      const { rowCount } = await this.#call((db) => db.query(LEASE_RAN_OUT, [record.record_id]));
      if (rowCount) this.#suspect = job;
    }
  }

  async #work(job: Job, stillRuns: boolean): Promise<void> {
    if (this.stopping) {
      job.giveBack = ["snooze($1, '0')"];
    } else if (stillRuns) {
      // A handler that hangs would otherwise take one more place with each attempt.
      job.giveBack = ["fail($1, 'the handler of an earlier attempt still runs', true, 'StillRunning')"];
    } else {
      job.giveBack = await job.work(this.worker, this.#pool);
    }
    job.hasEnded = true;
    this.#wake?.();
  }

  /** Waits for a job to end. While more end in quick succession it waits on, so that one receive fills all their places. */
  async #awaitQuickWork(): Promise<void> {
    let hasEnded = this.#hasEndedJobs() || (await this.#nextEnd(this.#lastStart + QUICK_WORK - seconds()));
    while (hasEnded && this.#running().some((job) => seconds() - job.beganAt < QUICK_WORK)) hasEnded = await this.#nextEnd(SHORT_GAP);
  }

  /** Returns whether a job has ended within the time. */
  async #nextEnd(wait: number): Promise<boolean> {
    if (wait <= 0 || this.#jobs.size === 0) return false;
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, wait * 1000, false);
      this.#wake = () => {
        clearTimeout(timer);
        resolve(true);
      };
    });
  }

  #running(): Job[] {
    return [...this.#jobs].filter((job) => !job.hasEnded);
  }

  #hasEndedJobs(): boolean {
    return this.#running().length < this.#jobs.size;
  }

  async #lookAfterJobs(): Promise<void> {
    const { leaseTime, longestWork, log } = this.worker;
    for (const job of this.#jobs) {
      if (job.hasEnded) {
        if (job.giveBack) await this.#changeLease(job, job.giveBack);
        this.#jobs.delete(job);
      } else if (seconds() >= job.extendAt && seconds() - job.beganAt > longestWork) {
        log.error(`${nameOf(job.record)} takes too long, so its lease will run out`);
        job.extendAt = Infinity;
      } else if (seconds() >= job.extendAt) {
        await this.#changeLease(job, ['extend_lease($1, $2)', `${leaseTime} s`]);
        job.extendAt = seconds() + leaseTime / 3;
      }
    }
  }

  /** Throws only if the call should be repeated on another connection. */
  async #changeLease(job: Job, [call, ...values]: Change): Promise<void> {
    try {
      // A handler that hangs in its commit has locked its record. Waiting for it would let the other leases run out.
      await this.#call((db) => db.query(`SELECT set_config('lock_timeout', '100ms', true), outbox.${call}`, [job.record.lease, ...values]));
    } catch (error) {
      if (!this.#connection || this.#connection.lostBy || sqlstateOf(error) === READ_ONLY) throw error;
      await this.#call((db) => db.query('SELECT')); // The driver may not know yet that the connection is lost.
      this.worker.log.warn(`outbox.${call} has failed: ${error}`);
    }
  }

  async #call<T>(call: (db: pg.Client) => Promise<T>): Promise<T> {
    this.#connection ??= await this.#pool.connect();
    return this.#connection.inTime(call(this.#connection.client));
  }

  async #recover(error: unknown): Promise<void> {
    this.worker.log.warn(`connecting again: ${error}`);
    await this.#connection?.inTime(endIfReadOnly(error, this.#connection.run));
    this.#disconnect();
    await (error instanceof NoAnswer ? this.#cutLostSessions() : sleep(1000));
  }

  /**
   * Also closes the idle connections of the handlers. They have probably shared the fate of the loop's,
   * and at a connection limit they would keep the loop from getting a new one.
   */
  #disconnect(): void {
    this.#connection?.close();
    this.#connection = undefined;
    this.#pool.closeIdle();
  }

  /**
   * If a new session commits at once, then the server is not slow, and something between has lost the old sessions.
   * The handlers would wait for ever in theirs.
   */
  async #cutLostSessions(): Promise<void> {
    const [askedAt, [first]] = [seconds(), this.#running()];
    if (!first) return;
    const extend = (db: pg.Client) => db.query('SELECT outbox.extend_lease($1, $2)', [first.record.lease, `${this.worker.leaseTime} s`]);
    const answer = await this.#call(extend).catch(() => undefined);
    if (answer && seconds() - askedAt < 1) for (const job of this.#jobs) job.connection?.cut();
  }
}
