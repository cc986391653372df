// A record, and the query that receives it.
import type pg from 'pg';

/** The columns of outbox.receive(). `key` and `payload` are null if they are missing or are not text. */
export interface InboxRecord {
  lease: string;
  record_id: string;
  subscription: string;
  topic: string;
  partition: number;
  offset: string;
  key: string | null;
  payload: string | null;
  key_bytes: Buffer | null;
  payload_bytes: Buffer | null;
  /** A header that is repeated has an array. */
  headers: Record<string, string | null | (string | null)[]>;
  timestamp: Date | null;
  message_id: string | null;
  attempt: number;
}

/** A handler throws this to make its record a dead record at once. */
export class DoNotRetry extends Error {}

/** For the log. It has neither the key nor the payload, which may be personal data. */
export function nameOf({ record_id, subscription, topic, partition, offset }: InboxRecord): string {
  return `record ${record_id} of ${subscription} (${topic}, partition ${partition}, offset ${offset})`;
}

export async function receive(db: pg.ClientBase, consumer: string, most: number, wait: string): Promise<InboxRecord[]> {
  // The isolation level is set for this one call, since behind PgBouncer a session's setting would reach other clients.
  // The timestamp comes as a number, because the driver cannot read it in every DateStyle.
  const results = await db.query(`SET transaction_isolation = 'read committed';
    SELECT lease, record_id, subscription, topic, partition, "offset", key, payload, key_bytes, payload_bytes, headers,
           extract(epoch FROM timestamp AT TIME ZONE 'UTC') * 1000 AS timestamp, message_id, attempt
    FROM outbox.receive(${db.escapeLiteral(consumer)}, ${most}, '${wait}')`);
  const [, { rows }] = results as unknown as pg.QueryResult[];
  return rows.map((row) => ({ ...row, timestamp: row.timestamp === null ? null : new Date(Number(row.timestamp)) }));
}
