// Runs handlers in the transaction of a test.
import type pg from 'pg';
import { lendClient } from './lend.js';
import type { InboxRecord } from './record.js';
import { begin, handle, oneByOne, type Transaction } from './transaction.js';
import type { Worker } from './worker.js';

type Query = Pick<Transaction<any>, 'query'>;

const withPg: Query = { query: async (db: pg.ClientBase, statement, values) => (await db.query(statement, values)).rows };

export async function drain(worker: Worker<any>, db: any): Promise<unknown[]> {
  const driver = worker.transaction ?? withPg;
  const run = oneByOne(driver, db);
  const results = [];
  for (;;) {
    const record = await receiveOne(driver, db, worker.consumer);
    if (!record) return results;
    const handler = (lent: unknown) => worker.handlers[record.subscription](lent, record);
    try {
      await begin(record, run, ['SAVEPOINT outbox_test']);
      results.push(await handle(record, () => (worker.transaction ? handler(db) : lendClient(db, handler)), run, ['RELEASE outbox_test']));
    } catch (error) {
      // A leased record would block its key. This fails if the handler has ended the transaction, which `error` says.
      await run(['ROLLBACK TO outbox_test', `SELECT outbox.snooze('${record.lease}', '0')`]).catch(() => {});
      throw error;
    }
  }
}

/** The record comes as one text, because each ORM has its own types for the columns, and some rename them. */
async function receiveOne(driver: Query, db: unknown, consumer: string): Promise<InboxRecord | undefined> {
  const [row] = (await driver.query(db, `
    SELECT (to_jsonb(record) || jsonb_build_object('offset', "offset"::text, 'key_bytes', encode(key_bytes, 'hex'),
                                                   'payload_bytes', encode(payload_bytes, 'hex')))::text AS json
    FROM outbox.receive($1) AS record`, [consumer])) as { json: string }[];
  if (!row) return;
  const record = JSON.parse(row.json);
  for (const name of ['key_bytes', 'payload_bytes']) record[name] = record[name] === null ? null : Buffer.from(record[name], 'hex');
  return { ...record, timestamp: record.timestamp && new Date(record.timestamp) };
}
