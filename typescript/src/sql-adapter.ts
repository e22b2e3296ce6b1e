/** The interface between the outbox and `once` on one side, and drivers and ORMs on the other. */
import { NonRetryable } from "./attempt-errors.js";

export type Dialect = "postgresql" | "mysql" | "sqlite";
export type Values = (string | Buffer | null)[];

/**
 * Wraps a database or a transaction of a library that has no built-in support. Pass it to `enqueue`, `once` or `pruneOnce` in place of
 * the library's object. `Tx` is what the function of `once` receives.
 */
export interface SqlAdapter<Tx = unknown> {
  /** Reports whether statements are part of an open transaction. If not, `enqueue` throws. */
  inTransaction(): Promise<boolean> | boolean;
  /**
   * Returns the rows of a statement that starts with `SELECT`, as objects, and the number of changed rows for any other. Placeholders
   * are `$1`, `$2`, ... on PostgreSQL, and `?` elsewhere.
   */
  runStatement(sql: string, values: Values): Promise<unknown[] | number>;
  /**
   * Calls `body` with a new transaction, which has a connection to itself, and with an adapter for it. Commits when `body` resolves, and
   * rolls back when it rejects. Within a transaction, it uses a savepoint. On MySQL, a deadlock is retried only if autocommit is off.
   */
  runTransaction(body: (tx: Tx, adapter: Pick<SqlAdapter, "runStatement">) => Promise<void>): Promise<unknown>;
}

export type RunStatement = SqlAdapter["runStatement"];

export function isSelect(sql: string): boolean {
  return sql.startsWith("SELECT");
}

/** Converts a driver's response to the result of `runStatement`. It knows pg, Postgres.js, PGlite, mysql2 and libSQL. */
export function rowsOrCount(dialect: Dialect, sql: string, response: unknown): unknown[] | number {
  const result = ((dialect === "mysql" && Array.isArray(response) ? response[0] : response) ?? {}) as Record<string, unknown>;
  return isSelect(sql) ? ((result.rows ?? result) as unknown[]) : Number(result.rowCount ?? result.affectedRows ?? result.rowsAffected ?? result.count);
}

export function checkDialect(library: string, actual: string, expected: Dialect): void {
  if (actual !== expected) {
    throw new TypeError(`the ${library} database is for ${actual}, but was passed to a function of ${expected}`);
  }
}

/** The transactions that have an open savepoint. If two overlapped, rolling back one would undo a part of the other. */
const hasSavepoint = new WeakSet<object>();

export async function withoutOverlap(tx: object, inSavepoint: () => Promise<unknown>): Promise<void> {
  if (hasSavepoint.has(tx)) {
    throw new NonRetryable("once: another call is still running in this transaction; await each call before the next");
  }
  hasSavepoint.add(tx);
  await inSavepoint().finally(() => hasSavepoint.delete(tx));
}

/** Returns the adapter for a transaction that the application has begun, and will end. */
export function joined<Tx extends object>(tx: Tx, runStatement: RunStatement, inTransaction: SqlAdapter["inTransaction"]): SqlAdapter<Tx> {
  return {
    inTransaction,
    runStatement,
    async runTransaction(body) {
      if (!(await inTransaction())) {
        throw new Error("once: the transaction has already ended");
      }
      await withoutOverlap(tx, async () => {
        await runStatement("SAVEPOINT carillon_once", []);
        try {
          await body(tx, { runStatement });
        } catch (error) {
          await runStatement("ROLLBACK TO SAVEPOINT carillon_once", []);
          throw error;
        } finally {
          await runStatement("RELEASE SAVEPOINT carillon_once", []);
        }
      });
    },
  };
}
