// Adds each deposit (key: the account, value: the amount) to its balance, once. See docs/consumers.md.
import { Consumer, stringDeserializers } from '@platformatic/kafka'
import pg from 'pg'

const NAME = process.env.CONSUMER_NAME
const DEPOSIT = `
  INSERT INTO balances (account, balance) VALUES ($1, $2)
  ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`

async function handle (db, record) {
  await db.query('BEGIN')
  try {
    const { rows } = await db.query('SELECT outbox.consume_once($1, $2) AS first', [NAME, record.headers.get('id')])
    if (rows[0].first) await db.query(DEPOSIT, [record.key, record.value])
    await db.query('COMMIT')
  } catch (error) {
    await db.query('ROLLBACK')
    throw error
  }
}

const db = new pg.Client({ connectionString: process.env.DATABASE_URL })
await db.connect()

const kafka = new Consumer({
  bootstrapBrokers: process.env.KAFKA_BROKERS.split(','),
  clientId: NAME,
  groupId: NAME,
  groupInstanceId: process.env.CONSUMER_INSTANCE,
  deserializers: stringDeserializers
})
const records = await kafka.consume({
  topics: [process.env.KAFKA_TOPIC],
  autocommit: false,
  mode: 'committed',
  fallbackMode: 'earliest'
})

for await (const record of records) {
  await handle(db, record)
  // Only after the database has committed. If this commit is lost, the record comes again and is left out.
  await record.commit().catch(console.error)
}
