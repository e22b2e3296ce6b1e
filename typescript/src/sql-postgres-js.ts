/** The adapter for Postgres.js. */
import type { Execution } from "./execution.js";
import { rowsOrCount, withoutOverlap, type RunStatement, type SqlAdapter, type Values } from "./sql-adapter.js";
import { postgresqlInsert, withInsert } from "./sql-insert.js";
import type { OnceOptions } from "./sql-once.js";
import type { Job, OutboxOptions } from "./sql-outbox.js";

/** A pool, transaction or reserved connection of Postgres.js. */
interface PostgresJs {
  (...args: never): unknown;
  unsafe: unknown;
}

type TransactionOf<Sql> = Sql extends { begin(options: string, body: (tx: infer Tx) => never): unknown } ? Tx : Sql;

export interface PostgresJsFunctions {
  /** Inserts a job into the outbox. Pass the transaction that `sql.begin` provides. */
  enqueue(tx: PostgresJs, job: Job, options?: OutboxOptions): Promise<void>;
  /**
   * Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON.
   * If `sql` is a transaction, the call becomes part of it.
   */
  once<Sql extends PostgresJs, Result>(
    sql: Sql,
    execution: Execution,
    run: (tx: TransactionOf<Sql>) => Result,
    options?: OnceOptions,
  ): Promise<Awaited<Result>>;
  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Sql extends PostgresJs>(
    sql: Sql,
    execution: Execution,
    run: (tx: TransactionOf<Sql>) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array>;
  /** Deletes the records of `once` that are older than an age, and returns their number. */
  pruneOnce(sql: PostgresJs, ageMs: number): Promise<number>;
}

type Scope = (body: (tx: Sql) => Promise<void>) => Promise<unknown>;

/** The parts that are used. A transaction has `savepoint`, and a reserved connection has `release`. */
interface Sql {
  unsafe(sql: string, values: Values): Promise<unknown>;
  begin?: Scope;
  savepoint?: Scope;
}

export function isPostgresJs(db: object): db is Sql {
  return typeof db === "function" && "unsafe" in db && "typed" in db;
}

/** Refuses a transaction of version 3, which still runs statements after its end, and which lacks the method `rollback`. */
export function checkPostgresJs(db: object): void {
  if (isPostgresJs(db) && db.savepoint && !("rollback" in db)) {
    throw new TypeError("this version of Postgres.js lets a late call join another transaction; upgrade to version 4");
  }
}

export function postgresJsAdapter(sql: Sql): SqlAdapter {
  checkPostgresJs(sql);
  const runStatement = statements(sql);
  const isPool = !sql.savepoint && !("release" in sql);
  const adapter: SqlAdapter = {
    inTransaction: () => !isPool,
    runStatement,
    runTransaction(body) {
      const { begin, savepoint } = sql;
      const transact = (tx: Sql) => body(tx, { runStatement: statements(tx) });
      if (savepoint) {
        return withoutOverlap(sql, () => savepoint(transact)); // After a savepoint in SQL, a failed statement would still fail the caller.
      }
      if (!begin || !isPool) {
        throw new TypeError("once: want the pool or a transaction of Postgres.js, not a reserved connection");
      }
      return begin(transact);
    },
  };
  return isPool ? adapter : withInsert(adapter, postgresqlInsert(runStatement));
}

function statements(db: Sql): RunStatement {
  return async (sql, values) => rowsOrCount("postgresql", sql, await db.unsafe(sql, values));
}
