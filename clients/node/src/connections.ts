// The worker's own connections, and the deadline of its statements.
import pg from 'pg';
import type { Run } from './transaction.js';

const DEADLINE = 10; // Seconds within which a statement of the worker's own gets its answer.

export class NoAnswer extends Error {
  constructor() {
    super('the database has not answered in time');
  }
}

/** It counts ticks, because after a handler has blocked the event loop, a timer fires before a waiting answer is read. */
export function atDeadline(action: () => void): NodeJS.Timeout {
  let ticks = 0;
  return setInterval(() => ++ticks === DEADLINE && action(), 1000);
}

export class Connection {
  readonly client: pg.Client;
  /** Why it was lost. The driver tells a later query only that it is closed. */
  lostBy?: Error;
  readonly run: Run = (statements, values) => this.client.query(statements.join(';'), values);

  constructor(connectionString?: string) {
    this.client = new pg.Client({
      connectionString,
      connectionTimeoutMillis: DEADLINE * 1000,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
    });
    this.client.on('error', (error) => (this.lostBy ??= error));
  }

  /** Cuts the connection if the call takes too long. */
  async inTime<T>(call: Promise<T>): Promise<T> {
    const timer = atDeadline(() => this.cut());
    try {
      return await call;
    } finally {
      clearInterval(timer);
    }
  }

  cut(): void {
    this.client.connection.stream.destroy(new NoAnswer());
  }

  /** It does not wait for the other side, which may never answer. */
  close(): void {
    void this.inTime(this.client.end());
  }
}

/** It opens a connection whenever none is idle, so the number of handlers is its limit. */
export class Pool {
  #idle: Connection[] = [];

  constructor(private readonly connectionString?: string) {}

  async connect(): Promise<Connection> {
    const connection = new Connection(this.connectionString);
    await connection.client.connect();
    return connection;
  }

  async take(): Promise<Connection> {
    this.#idle = this.#idle.filter((connection) => !connection.lostBy);
    return this.#idle.pop() ?? this.connect();
  }

  putBack(connection: Connection): void {
    this.#idle.push(connection);
  }

  closeIdle(): void {
    for (const connection of this.#idle.splice(0)) connection.close();
  }
}
