// Keeps the balances of accounts. The key of a record is the account, and its payload is the amount.
import { Worker } from 'outbox-worker';

const ADD = `INSERT INTO balances (account, balance) VALUES ($1, $2)
             ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`;

const worker = new Worker('billing', {
  async deposits(db, record) {
    await db.query(ADD, [record.key, record.payload]);
  },
  async refunds(db, record) {
    await db.query(ADD, [record.key, -Number(record.payload)]);
  },
});

await worker.run(process.env.DATABASE_URL);
