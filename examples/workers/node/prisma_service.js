// The deposits of service.js with Prisma. The handler writes through `tx`. A write through `prisma` could take effect twice.
import { PrismaPg } from '@prisma/adapter-pg';
import { withPrisma, Worker } from 'outbox-worker';
import { PrismaClient } from './generated/index.js';

const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });

const worker = new Worker('billing', {
  async deposits(tx, record) {
    const [account, amount] = [String(record.key), BigInt(String(record.payload))];
    await tx.balance.upsert({ where: { account }, create: { account, balance: amount }, update: { balance: { increment: amount } } });
    await tx.$executeRaw`SELECT outbox.enqueue('receipts', ${record.payload}::text, ${account}::text)`;
  },
}, { transaction: withPrisma(prisma) });

await worker.run(process.env.DATABASE_URL);
await prisma.$disconnect();
