// The deposits of service.js with Kysely. The handler writes through `trx`. A write through `db` could take effect twice.
import { Kysely, PostgresDialect, sql } from 'kysely';
import { withKysely, Worker } from 'outbox-worker';
import pg from 'pg';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// Without these listeners, a lost connection ends the process.
pool.on('error', console.warn).on('connect', (client) => client.on('error', console.warn));
/** @type {Kysely<{ balances: { account: string, balance: bigint } }>} */
const db = new Kysely({ dialect: new PostgresDialect({ pool }) });

const worker = new Worker('billing', {
  async deposits(trx, record) {
    const [account, amount] = [String(record.key), BigInt(String(record.payload))];
    await trx.insertInto('balances').values({ account, balance: amount })
      .onConflict((row) => row.column('account').doUpdateSet({ balance: sql`balances.balance + ${amount}` })).execute();
    await sql`SELECT outbox.enqueue('receipts', ${record.payload}::text, ${account}::text)`.execute(trx);
  },
}, { transaction: withKysely(db) });

await worker.run(process.env.DATABASE_URL);
await db.destroy();
