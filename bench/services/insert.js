// The service of bench/workers.py in Node.
import { Worker } from 'outbox-worker';

const worker = new Worker('bench', {
  async bench(db, record) {
    await db.query('INSERT INTO bench_effects (key) VALUES ($1)', [record.key]);
  },
}, { concurrency: Number(process.env.CONCURRENCY) });

await worker.run(process.env.DATABASE_URL);
