// Adds each deposit (key: the account, payload: the amount) to its balance, once. See docs/inbox.md.
import { setTimeout } from 'node:timers/promises';
import pg from 'pg';

const RECEIVE = "SELECT lease, key, payload FROM outbox.receive('billing', 10, '5 s')";
const DEPOSIT = `
  INSERT INTO balances (account, balance) VALUES ($1, $2)
  ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`;

async function work(db) {
  const { rows } = await db.query(RECEIVE);
  for (const { lease, key, payload } of rows) {
    try {
      await db.query('BEGIN');
      await db.query(DEPOSIT, [key, payload]);
      await db.query('SELECT outbox.complete($1)', [lease]);
      await db.query('COMMIT');
    } catch (error) {
      await db.query('ROLLBACK');
      await db.query('SELECT outbox.fail($1, $2)', [lease, String(error)]);
    }
  }
}

for (;;) {
  const db = new pg.Client({ connectionString: process.env.DATABASE_URL });
  db.on('error', () => {}); // A lost connection also fails the next query.
  try {
    await db.connect();
    for (;;) await work(db);
  } catch (error) {
    console.warn(`connecting again: ${error}`);
    await db.end();
    await setTimeout(1000);
  }
}
