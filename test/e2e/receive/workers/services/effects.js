// The test service that ../__init__.py describes. A payload with the field `give_up` fails with that message, and is not tried again.
import { setTimeout as sleep } from 'node:timers/promises';
import { DoNotRetry, Worker } from './worker.js';

async function handle(db, { subscription, key, payload, attempt }) {
  const order = JSON.parse(payload);
  await db.query('INSERT INTO effects (subscription, key, n, attempt) VALUES ($1, $2, $3, $4)', [subscription, key, order.n, attempt]);
  await db.query("SELECT outbox.enqueue('receipts', $1::text, $2::text)", [payload, key]);
  await sleep(order.sleep_ms);
  if (order.give_up) throw new DoNotRetry(order.give_up);
  if (attempt <= order.fail_until) throw new RangeError(`attempt ${attempt} fails`);
  return { n: order.n };
}

const options = {
  concurrency: Number(process.env.CONCURRENCY),
  leaseTime: Number(process.env.LEASE_SECONDS),
  longestWork: Number(process.env.LONGEST_WORK_SECONDS),
};
await new Worker('billing', { deposits: handle, refunds: handle, closures: handle }, options).run(process.env.DATABASE_URL);
