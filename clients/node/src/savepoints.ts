// Libraries such as Drizzle send BEGIN and COMMIT on whatever client they are given. On a handler's client these become a savepoint.
import type pg from 'pg';

const CONTROL = /^\s*(?:(begin|start\s+transaction)\b(?:\s+(?:work|transaction)\b)?([^;]*)|(commit|rollback)(?:\s+(?:work|transaction))?)[\s;]*$/i;

/** A COMMIT or ROLLBACK without a BEGIN goes to the server as it is. */
export function withSavepoints<Client extends pg.ClientBase>(client: Client): Client {
  let depth = 0;

  function translate(statement: string): string {
    const [, begin, modes, end] = CONTROL.exec(statement) ?? [];
    if (begin) {
      depth++;
      // The server refuses an isolation level that the record's transaction does not have.
      return `SAVEPOINT outbox_inner${modes.trim() && `; SET TRANSACTION ${modes}`}`;
    }
    if (!end || depth === 0) return statement;
    depth--;
    return `${end.toLowerCase() === 'rollback' ? 'ROLLBACK TO outbox_inner; ' : ''}RELEASE outbox_inner`;
  }

  function query(given: any, ...rest: unknown[]): unknown {
    if (typeof given === 'string') given = translate(given);
    else if (typeof given?.text === 'string' && !given.submit) given = { ...given, text: translate(given.text) };
    return Reflect.apply(client.query, client, [given, ...rest]);
  }

  return new Proxy(client, { get: (target, name) => (name === 'query' ? query : Reflect.get(target, name)) });
}
