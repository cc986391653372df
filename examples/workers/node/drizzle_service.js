// The deposits of service.js with Drizzle. The handler writes through `tx`. A write through `db` could take effect twice.
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { bigint, pgTable, text } from 'drizzle-orm/pg-core';
import { withDrizzle, Worker } from 'outbox-worker';
import pg from 'pg';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// Without these listeners, a lost connection ends the process.
pool.on('error', console.warn).on('connect', (client) => client.on('error', console.warn));
const db = drizzle(pool);
const balances = pgTable('balances', { account: text().primaryKey(), balance: bigint({ mode: 'bigint' }).notNull() });

const worker = new Worker('billing', {
  async deposits(tx, record) {
    const [account, amount] = [String(record.key), BigInt(String(record.payload))];
    await tx.insert(balances).values({ account, balance: amount })
      .onConflictDoUpdate({ target: balances.account, set: { balance: sql`${balances.balance} + ${amount}` } });
    await tx.execute(sql`SELECT outbox.enqueue('receipts', ${record.payload}::text, ${account}::text)`);
  },
}, { transaction: withDrizzle(db) });

await worker.run(process.env.DATABASE_URL);
await pool.end();
