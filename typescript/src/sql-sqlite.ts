import { NonRetryable, type Execution } from "./execution.js";
import { encodeResult } from "./json.js";
import {
  checkStored,
  decodeResult,
  deleteAll,
  failureAfterRollback,
  insertRecord,
  oldRecords,
  recordOf,
  selectResult,
  selectUnfinished,
  storable,
  storedResult,
  updateResult,
  type OnceOptions,
} from "./sql-once.js";
import { checkTransaction, insertJob, outboxRow, type Job, type OutboxOptions } from "./sql-outbox.js";

/** A `Database` of `better-sqlite3`, or of a package with the same interface, such as `libsql`. */
export interface SqliteDatabase {
  readonly inTransaction: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): {
    run(...values: unknown[]): { changes: number | bigint };
    get(...values: unknown[]): unknown;
  };
}

/**
 * The outbox and `once` for SQLite. Both are synchronous, and so must be the function that `once` calls: concurrent handlers share the
 * connection, and their statements would join a transaction that stayed open across an `await`.
 */
export const sqlite = {
  /** Inserts a job into the outbox, as part of the database's current transaction. */
  enqueue(db: SqliteDatabase, job: Job, options?: OutboxOptions): void {
    const row = outboxRow(job, options);
    checkTransaction(!db.inTransaction);
    db.prepare(insertJob).run(...row);
  },

  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  once<Db extends SqliteDatabase, Result>(db: Db, execution: Execution, run: (tx: Db) => Result, options?: OnceOptions): Result {
    return decodeResult(runOnce(db, execution, run, encodeResult, options));
  },

  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Db extends SqliteDatabase>(db: Db, execution: Execution, run: (tx: Db) => Uint8Array, options?: OnceOptions): Uint8Array {
    return runOnce(db, execution, run, (bytes) => bytes, options);
  },

  /** Deletes the records of `once` that are older than an age, and returns their number. */
  async pruneOnce(db: SqliteDatabase, ageMs: number): Promise<number> {
    const old = oldRecords("CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)", ageMs);
    return deleteAll(() => Number(db.prepare(`DELETE FROM carillon_once WHERE id IN (SELECT id ${old})`).run().changes));
  },
};

function runOnce<Db extends SqliteDatabase, Result>(
  db: Db,
  execution: Execution,
  run: (tx: Db) => Result,
  encode: (result: Result) => Uint8Array,
  options: OnceOptions | undefined,
): Uint8Array {
  const record = recordOf(execution, options);
  if (run.constructor.name === "AsyncFunction") {
    throw new NonRetryable("once: with SQLite, the function must be synchronous");
  }
  db.exec("BEGIN IMMEDIATE");
  try {
    if (Number(db.prepare(`${insertRecord} ON CONFLICT DO NOTHING`).run(...record).changes) === 0) {
      return storedResult(db.prepare(selectResult).get(record[0])); // The write lock makes this read current.
    }
    let result: Uint8Array;
    try {
      result = encode(run(db));
      checkStored(Number(db.prepare(updateResult).run(storable(result), ...record).changes));
    } catch (error) {
      throw db.prepare(selectUnfinished).get(...record) ? error : failureAfterRollback(error);
    }
    db.exec("COMMIT");
    return result;
  } finally {
    if (db.inTransaction) {
      db.exec("ROLLBACK");
    }
  }
}
