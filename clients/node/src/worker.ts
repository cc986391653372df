// The worker's options, and its two ways to run.
import type pg from 'pg';
import { drain } from './drain.js';
import { Loop } from './loop.js';
import type { InboxRecord } from './record.js';
import type { Transaction } from './transaction.js';

/**
 * Runs in the transaction that completes the record. The result is published in the answer, so return nothing, or something
 * that can be written as JSON. `(db) => db.query(…)` would publish the query's whole result.
 */
export type Handler<Db = pg.ClientBase> = (db: Db, record: InboxRecord) => unknown;

export type Log = Pick<Console, 'info' | 'warn' | 'error'>;

export interface Options<Db = pg.ClientBase> {
  /** An ORM needs its own here: withPrisma(), withDrizzle() or withKysely(). */
  transaction?: Transaction<Db>;
  /** Handlers that run at a time: 8 by default. */
  concurrency?: number;
  /** Seconds for which the lease of long work is extended at a time: 30 by default. */
  leaseTime?: number;
  /** Seconds after which it is no longer extended: 15 minutes by default. */
  longestWork?: number;
  log?: Log;
}

export class Worker<Db = pg.ClientBase> {
  transaction?: Transaction<Db>;
  concurrency: number;
  leaseTime: number;
  longestWork: number;
  log: Log;

  /** `handlers` has one for each subscription. */
  constructor(public consumer: string, public handlers: Record<string, Handler<Db>>, options: Options<Db> = {}) {
    this.transaction = options.transaction;
    this.concurrency = options.concurrency ?? 8;
    this.leaseTime = options.leaseTime ?? 30;
    this.longestWork = options.longestWork ?? 15 * 60;
    this.log = options.log ?? console;
  }

  /** Works until SIGTERM or SIGINT, and resolves when the running handlers have finished. */
  async run(connectionString: string | undefined): Promise<void> {
    const loop = new Loop(this, connectionString);
    for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => (loop.stopping = true));
    await loop.run();
  }

  /**
   * For tests: handles all records in the transaction `db`, which is the ORM's if the worker has the option `transaction`.
   * Returns the handlers' results, or throws their error.
   */
  async drain(db: Db): Promise<unknown[]> {
    return drain(this, db);
  }
}
