/**
 * Inserts an outbox row only while its transaction is open. A check before the insert is not enough: when one branch of `Promise.all`
 * fails, its ROLLBACK can reach the connection between the two, and the row would commit by itself.
 */
import type { Dialect, RunStatement, SqlAdapter, Values } from "./sql-adapter.js";
import { inDialect } from "./sql-dialects.js";

const into = "INSERT INTO carillon_outbox (job, idempotency_key, sequence_key)";
export const insertJob = `${into} VALUES (?, ?, ?)`;

/** Inserts a row, or returns false if there is no transaction. */
export type Insert = (row: Values) => Promise<boolean>;

const inserts = new WeakMap<SqlAdapter, Insert>();

/** Replaces the way in which {@link insertRow} inserts through a built-in adapter. */
export function withInsert(adapter: SqlAdapter, insert: Insert): SqlAdapter {
  inserts.set(adapter, insert);
  return adapter;
}

export function insertRow(adapter: SqlAdapter, dialect: Dialect, row: Values): Promise<boolean> {
  return inserts.get(adapter)?.(row) ?? insertAfterCheck(adapter, dialect, row);
}

/** Suffices for libraries that refuse statements as soon as a transaction begins to end. */
export async function insertAfterCheck(adapter: SqlAdapter, dialect: Dialect, row: Values): Promise<boolean> {
  // Without an await, the insert is queued ahead of the caller's next statement, which may be COMMIT.
  const isInside = adapter.inTransaction();
  if (isInside !== true && !(await isInside)) {
    return false;
  }
  await adapter.runStatement(...inDialect(dialect, insertJob, row));
  return true;
}

/** On PostgreSQL, a setting that lasts until the end of the transaction lets the insert itself check that it has not ended. */
const mark = "SELECT set_config('carillon.in_transaction', 'on', true)";
const insertIfMarked = `${into} SELECT $1, $2, $3 WHERE current_setting('carillon.in_transaction', true) = 'on'`;

export function postgresqlInsert(run: RunStatement): Insert {
  return async (row) => {
    await run(mark, []);
    return (await run(insertIfMarked, row)) !== 0;
  };
}

/** Is like {@link postgresqlInsert}, but queues both statements ahead of the caller's next one. */
export function pipelinedPostgresqlInsert(run: RunStatement): Insert {
  return async (row) => (await Promise.all([run(mark, []), run(insertIfMarked, row)]))[1] !== 0;
}

const rollbacks = new WeakMap<object, { count: number }>();

/**
 * Returns a function that reports whether ROLLBACK has been passed to a connection of mysql2 since this call, because MySQL's statements
 * cannot tell whether they are in a transaction. The method `query` is wrapped once, and takes SQL or an object with `sql`.
 */
export function watchForRollback(connection: object): () => boolean {
  const counter = rollbacks.get(connection) ?? countRollbacks(connection);
  const before = counter.count;
  return () => counter.count !== before;
}

function countRollbacks(connection: object): { count: number } {
  const counter = { count: 0 };
  const original = Reflect.get(connection, "query") as (...args: unknown[]) => unknown;
  Reflect.set(connection, "query", function (this: unknown, ...args: unknown[]) {
    const sql = (args[0] as { sql?: unknown } | null | undefined)?.sql ?? args[0];
    if (typeof sql === "string" && /^\s*rollback\b(?!.*\bto\b)/i.test(sql)) {
      counter.count++;
    }
    return original.apply(this, args);
  });
  rollbacks.set(connection, counter);
  return counter;
}
