// Worker.drain() in a test's transaction.
import assert from 'node:assert/strict';
import pg from 'pg';
import { Worker } from './worker.js';

async function deposits(db, { key, payload }) {
  await db.query('INSERT INTO balances VALUES ($1, $2)', [key, payload]);
  return [key];
}

const worker = new Worker('billing', { deposits });
const db = new pg.Client(process.env.DATABASE_URL);
await db.connect();
await db.query('BEGIN');
await db.query("SELECT outbox.add_record_for_tests('deposits', '100', 'ann')");
assert.deepEqual(await worker.drain(db), [['ann']]);
assert.deepEqual((await db.query('TABLE balances')).rows, [{ account: 'ann', balance: '100' }]);
await db.query("SELECT outbox.add_record_for_tests('deposits', 'much', 'bo')");
await assert.rejects(worker.drain(db), /much/);
await assert.rejects(worker.drain(db), /much/); // The record was given back.
await db.query('ROLLBACK');
await db.end();
