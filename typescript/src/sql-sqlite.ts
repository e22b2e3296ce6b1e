import { NonRetryable } from "./attempt-errors.js";
import type { Execution } from "./execution.js";
import { isSelect, type Values } from "./sql-adapter.js";
import { pruneStatement } from "./sql-dialects.js";
import type { SqliteDatabase } from "./sql-drivers.js";
import { isDrizzle } from "./sql-drizzle.js";
import { functionsFor, type OrmFunctions, type TransactionOf } from "./sql-functions.js";
import { insertJob } from "./sql-insert.js";
import { asBytes, asJson, deleteAll, OnceCall, type Format, type OnceOptions } from "./sql-once.js";
import { checkTransaction, outboxRow, type Job, type OutboxOptions } from "./sql-outbox.js";

export interface SqliteFunctions {
  /** Inserts a job into the outbox, as part of the database's current transaction. */
  enqueue(db: SqliteDatabase, job: Job, options?: OutboxOptions): void;
  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  once<Db extends SqliteDatabase, Result>(db: Db, execution: Execution, run: (tx: Db) => Result, options?: OnceOptions): Result;
  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Db extends SqliteDatabase>(db: Db, execution: Execution, run: (tx: Db) => Uint8Array, options?: OnceOptions): Uint8Array;
  /** Deletes the records of `once` that are older than an age, and returns their number. */
  pruneOnce(db: SqliteDatabase, ageMs: number): Promise<number>;
}

/** A database or transaction of Drizzle on `better-sqlite3`. */
interface SyncDrizzle {
  $with: unknown;
  all(query: string): unknown[];
}

export interface SyncDrizzleFunctions {
  enqueue(tx: SyncDrizzle, job: Job, options?: OutboxOptions): void;
  once<Db extends SyncDrizzle, Result>(db: Db, execution: Execution, run: (tx: TransactionOf<Db>) => Result, options?: OnceOptions): Result;
  onceBytes<Db extends SyncDrizzle>(db: Db, execution: Execution, run: (tx: TransactionOf<Db>) => Uint8Array, options?: OnceOptions): Uint8Array;
}

const asynchronous = functionsFor("sqlite", () => undefined);

/**
 * The outbox and `once` for SQLite. With a plain driver, or with Drizzle on `better-sqlite3`, both are synchronous, and so must be the
 * function that `once` calls: concurrent handlers share the connection, and their statements would join a transaction that stayed open
 * across an `await`. With any other ORM or an adapter, they return promises.
 */
export const sqlite = {
  enqueue(db: object, job: Job, options?: OutboxOptions) {
    const driver = syncDriver(db);
    if (driver === undefined) {
      return asynchronous.enqueue(db, job, options);
    }
    const row = outboxRow(job, options);
    checkTransaction(!driver.inTransaction);
    runStatement(driver, insertJob, row);
  },
  once: onceAs(asJson, asynchronous.once),
  onceBytes: onceAs(asBytes, asynchronous.onceBytes),
  pruneOnce(db: object, ageMs: number) {
    const driver = syncDriver(db);
    return driver ? deleteAll(() => runStatement(driver, pruneStatement("sqlite", ageMs), [])) : asynchronous.pruneOnce(db, ageMs);
  },
} as SyncDrizzleFunctions & OrmFunctions & SqliteFunctions;

/** Returns the connection of a synchronous database. */
function syncDriver(db: object): SqliteDatabase | undefined {
  const given = Object(db) as object;
  if (!isDrizzle(given) || given.resultKind !== "sync") {
    return "prepare" in given ? (given as SqliteDatabase) : undefined;
  }
  if (!("inTransaction" in given.session.client)) {
    throw new TypeError("a synchronous Drizzle database needs a driver with the interface of better-sqlite3");
  }
  return given.session.client as SqliteDatabase;
}

function runStatement(driver: SqliteDatabase, sql: string, values: Values): unknown[] | number {
  const statement = driver.prepare(sql);
  return isSelect(sql) ? [statement.get(...values)] : Number(statement.run(...values).changes);
}

function onceAs(format: Format, onceAsync: typeof asynchronous.once) {
  return (db: object, execution: Execution, run: (tx: unknown) => unknown, options?: OnceOptions) => {
    const driver = syncDriver(db);
    if (driver === undefined) {
      return onceAsync(db, execution, run, options);
    }
    if (run.constructor.name === "AsyncFunction") {
      throw new NonRetryable("once: with SQLite, the function must be synchronous");
    }
    return new OnceCall("sqlite", format, execution, options).runSync(
      (body) => (isDrizzle(db) ? db.transaction(body, { behavior: "immediate" }) : transaction(driver, body)),
      (sql, values) => runStatement(driver, sql, values),
      run,
    );
  };
}

function transaction(driver: SqliteDatabase, body: (tx: SqliteDatabase) => unknown): unknown {
  driver.exec("BEGIN IMMEDIATE");
  try {
    const result = body(driver);
    driver.exec("COMMIT");
    return result;
  } finally {
    if (driver.inTransaction) {
      driver.exec("ROLLBACK");
    }
  }
}
