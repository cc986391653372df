import { DataSource, EntitySchema } from 'typeorm';

// snippet: testing.md#typeorm
const source = new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities: [OutboxMessage], synchronize: true });
await source.initialize();
await source.manager.save(OutboxMessage, { topic: 'orders', key: '7', payload: 'saved' });
await source.destroy();
