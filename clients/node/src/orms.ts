// The option `transaction` for each ORM. What is used of their types is described here, so that the package needs none of them.
import { lend } from './lend.js';
import type { Transaction } from './transaction.js';

type Work<Tx> = (tx: Tx) => Promise<void>;

/** A handler gets the client of an interactive transaction. `options` are those of `$transaction`. */
export function withPrisma<Tx extends { $queryRawUnsafe(statement: string, ...values: string[]): PromiseLike<unknown> }>(
  prisma: { $transaction(work: Work<Tx>, options?: object): PromiseLike<unknown> },
  options: object = {},
): Transaction<Tx> {
  const day = 86_400_000; // By default Prisma rolls back after 5 seconds. The worker has its own limit, `longestWork`.
  return {
    run: (work) => prisma.$transaction(work, { timeout: day, maxWait: 10_000, ...options }),
    query: (tx, statement, values) => tx.$queryRawUnsafe(statement, ...values),
  };
}

export function withDrizzle<Tx extends { execute(query: any): PromiseLike<any> }>(
  db: { transaction(work: Work<Tx>): PromiseLike<unknown> },
): Transaction<Tx> {
  return {
    // Unlike those of Prisma and Kysely, its `tx` still works after the transaction. All its statements pass this method.
    run: (work) => db.transaction(async (tx: any) => {
      await lend(tx.session, 'prepareQuery', tx.session.prepareQuery, (session) => work(Object.create(tx, { session: { value: session } })));
    }),
    async query(tx, sql, params) {
      const result = await tx.execute({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) }); // As its tag `sql` makes it.
      return result.rows ?? result; // The form depends on its driver.
    },
  };
}

export function withKysely<Tx extends { executeQuery(query: any): Promise<{ rows: unknown }> }>(
  db: { transaction(): { execute(work: Work<Tx>): PromiseLike<unknown> } },
): Transaction<Tx> {
  return {
    run: (work) => db.transaction().execute(work),
    async query(trx, sql, parameters) {
      // As Kysely's CompiledQuery.raw() makes it.
      const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] };
      return (await trx.executeQuery({ sql, parameters, query, queryId: { queryId: 'outbox' } })).rows;
    },
  };
}
