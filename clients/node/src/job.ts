// A job is one attempt of a record. This file decides what becomes of the record.
import { setTimeout as sleep } from 'node:timers/promises';
import { atDeadline, type Connection, NoAnswer, type Pool } from './connections.js';
import { lendClient } from './lend.js';
import { DoNotRetry, type InboxRecord, nameOf } from './record.js';
import { begin, handle, LEASE_ENDED, messageOf, oneByOne, sqlstateOf, type Transaction, TransactionEnded } from './transaction.js';
import type { Worker } from './worker.js';

/** A call of an SQL function, and its parameters after the lease. */
export type Change = [call: string, ...values: unknown[]];

export const seconds = (): number => performance.now() / 1000;

export class Job {
  readonly beganAt = seconds();
  extendAt = this.beganAt + 1;
  hasEnded = false;
  /** It stays undefined if the record is finished. */
  giveBack?: Change;
  /** The worker's own, while the job uses it. */
  connection?: Connection;
  #hasBegun = false; // The handler was called.

  constructor(readonly record: InboxRecord) {}

  /** Returns the call that gives the record back. */
  async work({ handlers, transaction, log }: Worker<any>, pool: Pool): Promise<Change | undefined> {
    const { record } = this;
    if (!Object.hasOwn(handlers, record.subscription)) {
      log.warn(`${nameOf(record)} has no handler here, so it is left to other workers`);
      return rest("snooze($1, '1 min')");
    }
    const handler = (db: unknown) => handlers[record.subscription](db, record);
    try {
      await (transaction ? this.#inOrm(transaction, handler) : this.#inOwn(pool, handler));
    } catch (error) {
      if (!this.#hasBegun) {
        log.error(`the transaction of ${nameOf(record)} could not begin, so it keeps its attempt:`, error);
        return rest("snooze($1, '0')");
      }
      const hasEnded = error instanceof TransactionEnded;
      if (!hasEnded && sqlstateOf(error) === LEASE_ENDED) {
        log.info(`${nameOf(record)} was finished elsewhere`);
        return;
      }
      log.error(`${nameOf(record)} has failed in attempt ${record.attempt}:`, error);
      const reason = messageOf(error).replaceAll('\0', ' '); // PostgreSQL's text cannot have that byte.
      return ['fail($1, $2, $3, $4)', reason, !(hasEnded || error instanceof DoNotRetry), error?.constructor?.name];
    }
  }

  async #inOwn(pool: Pool, handler: (db: unknown) => unknown): Promise<void> {
    const connection = (this.connection = await pool.take());
    try {
      await connection.inTime(begin(this.record, connection.run, ['BEGIN']));
      this.#hasBegun = true;
      await handle(this.record, () => lendClient(connection.client, handler), connection.run, ['COMMIT']);
      pool.putBack(connection);
    } catch (error) {
      const firstError = sqlstateOf(error) ? error : (connection.lostBy ?? error);
      await connection.inTime(connection.run(['ROLLBACK'])).then(() => pool.putBack(connection), () => connection.close());
      throw firstError;
    } finally {
      this.connection = undefined;
    }
  }

  /** The ORM's connection cannot be cut. So a transaction that does not begin in time is left behind, and gets no handler. */
  async #inOrm(transaction: Transaction<unknown>, handler: (db: unknown) => unknown): Promise<void> {
    const errors: unknown[] = []; // A rollback that fails would hide the first one.
    let timer: NodeJS.Timeout | undefined;
    const work = async (db: unknown) => {
      const run = oneByOne(transaction, db);
      try {
        await begin(this.record, run);
        if (errors.length > 0) throw errors[0];
        clearInterval(timer);
        this.#hasBegun = true;
        await handle(this.record, () => handler(db), run);
      } catch (error) {
        errors.push(error);
        throw error;
      }
    };
    await new Promise((resolve, reject) => {
      timer = atDeadline(() => reject(new NoAnswer()));
      transaction.run(work).then(resolve, reject);
    }).catch((error) => errors.push(error));
    clearInterval(timer);
    if (errors.length > 0) throw errors[0];
  }
}

/** Keeps the job's place for a second, or the worker would spin over the whole backlog. */
async function rest(call: string): Promise<Change> {
  await sleep(1000);
  return [call];
}
