/**
 * The protocol of `once`. A transaction first inserts a record into `carillon_once`, so a concurrent delivery waits on its primary key
 * until that transaction ends. It then runs the function, and stores the result in the record.
 */
import { NonRetryable, type Execution } from "./execution.js";
import { decodeJson, encodeResult } from "./json.js";
import { maxResultBytes } from "./result.js";
import { isKey } from "./sql-outbox.js";

/** Options of `once`. */
export interface OnceOptions {
  /**
   * A business key such as `refund/42`, for which the function commits at most once whichever execution runs. It has 1 to 508 bytes,
   * and is shared by all tenants and queues. Default: once for each execution.
   */
  key?: string;
}

const maxIdBytes = 512;
/** Separates business keys from execution ids, which contain no slash. */
const keyPrefix = "key/";

/** A record's result while its function runs. Other transactions see it only if the function commits by itself. */
const unfinished = "[carillon: unfinished]";

export const insertRecord = `INSERT INTO carillon_once (id, fencing, result) VALUES (?, ?, '${unfinished}')`;
export const selectResult = "SELECT result FROM carillon_once WHERE id = ?";
/** It matches no row if the transaction was rolled back meanwhile, as MySQL does after a deadlock whose error the function ignores. */
export const updateResult = `UPDATE carillon_once SET result = ? WHERE id = ? AND fencing = ? AND result = '${unfinished}'`;
/** It finds no row in the same case. */
export const selectUnfinished = `SELECT 1 FROM carillon_once WHERE id = ? AND fencing = ? AND result = '${unfinished}'`;

/** The id and the fencing number of a record. */
export type OnceRecord = [id: string, fencing: string];

export function recordOf({ id, fencingNumber }: Execution, { key }: OnceOptions = {}): OnceRecord {
  const [name, value, prefix] = key === undefined ? ["the execution's id", id, ""] : ["the key", key, keyPrefix];
  if (!isKey(value, maxIdBytes - prefix.length)) {
    throw new NonRetryable(`once: ${name} must be 1 to ${maxIdBytes - prefix.length} bytes of UTF-8 without NUL characters`);
  }
  return [prefix + value, String(fencingNumber)];
}

/** Checks a result before it is stored. */
export function storable(result: Uint8Array): Buffer {
  if (!(result instanceof Uint8Array)) {
    throw new NonRetryable(`once: rolled back, because onceBytes needs a Uint8Array as the result, not ${typeof result}`);
  }
  if (result.length > maxResultBytes) {
    throw new NonRetryable(`once: rolled back, because the result has ${result.length} bytes; at most ${maxResultBytes} are allowed`);
  }
  if (Buffer.from(unfinished).equals(result)) {
    throw new NonRetryable(`once: rolled back, because the result ${unfinished} is reserved`);
  }
  return Buffer.from(result);
}

/** Checks the number of rows that {@link updateResult} changed. */
export function checkStored(rows: number): void {
  if (rows !== 1) {
    throw new Error("once: the transaction ended while the function was running");
  }
}

/** Wraps a failure after a rollback, on a connection where later statements commit by themselves. A retry would repeat them. */
export function failureAfterRollback(error: unknown): NonRetryable {
  const reason = "once: not retried, because the function's changes after a rollback may have been committed; check them";
  // It has no `cause`, because a Snooze there would take precedence.
  return new NonRetryable(error instanceof Error ? `${reason}: ${error.message}` : reason);
}

/** Returns the result in the row that {@link selectResult} found. */
export function storedResult(row: unknown): Uint8Array {
  if (row === undefined) {
    throw new Error("once: the record was deleted before its result could be read");
  }
  // SQLite returns the text that insertRecord wrote as a string.
  const stored = (row as { result: ArrayLike<number> | string | null }).result ?? [];
  const result = typeof stored === "string" ? new TextEncoder().encode(stored) : new Uint8Array(stored);
  if (Buffer.from(unfinished).equals(result)) {
    throw new NonRetryable("once: the function committed by itself and did not finish; check its changes and its row of carillon_once");
  }
  return result;
}

/** Returns the clauses that select a batch of old records. `now` is SQL for the database's time in milliseconds. */
export function oldRecords(now: string, ageMs: number): string {
  if (!Number.isSafeInteger(ageMs) || ageMs < 1) {
    throw new RangeError(`pruneOnce: want an age of a whole number of milliseconds, 1 or more, is ${ageMs}`);
  }
  return `FROM carillon_once WHERE created_at < ${now} - ${ageMs} ORDER BY created_at LIMIT 1000`;
}

/** Deletes batches until one is empty, and returns the number of records. */
export async function deleteAll(deleteBatch: () => Promise<number> | number): Promise<number> {
  let total = 0;
  for (let count; (count = await deleteBatch()) > 0; ) {
    total += count;
  }
  return total;
}

/** Decodes a result. Every delivery passes it through JSON, so that the first returns the same as later ones. */
export function decodeResult<Result>(bytes: Uint8Array): Result {
  try {
    return decodeJson(bytes) as Result;
  } catch (cause) {
    throw new NonRetryable("once: the stored result is not JSON; read it with onceBytes", { cause });
  }
}

/** A connection that was taken from a pool. */
export interface Session<Tx> {
  /** What the user's function receives. */
  tx: Tx;
  /** Whether statements commit by themselves once the transaction has ended. */
  autocommits: boolean;
  /** Runs a statement with `?` placeholders. */
  run(sql: string, values?: (string | Uint8Array)[]): Promise<{ rows: unknown[]; changed: number }>;
  /** Runs {@link insertRecord}, and returns false if the id exists. */
  insert(record: OnceRecord): Promise<boolean>;
  /** Returns the connection to its pool, or discards it if it is broken. */
  release(isBroken: boolean): Promise<void> | void;
}

/** Runs the protocol, and releases the session. */
export async function runOnce<Tx>(session: Session<Tx>, record: OnceRecord, run: (tx: Tx) => Promise<Uint8Array> | Uint8Array): Promise<Uint8Array> {
  let isBroken = false;
  try {
    await session.run("BEGIN");
    if (!(await session.insert(record))) {
      await session.run("ROLLBACK"); // Its snapshot may be older than the other delivery's commit.
      await session.run("BEGIN");
      const { rows } = await session.run(selectResult, [record[0]]);
      await session.run("COMMIT");
      return storedResult(rows[0]);
    }
    const result = await apply(session, record, run);
    await session.run("COMMIT");
    return result;
  } catch (error) {
    await session.run("ROLLBACK").catch(() => (isBroken = true));
    throw error;
  } finally {
    await session.release(isBroken);
  }
}

/** Calls the function and stores its result in the record. */
async function apply<Tx>(session: Session<Tx>, record: OnceRecord, run: (tx: Tx) => Promise<Uint8Array> | Uint8Array): Promise<Uint8Array> {
  try {
    const result = await run(session.tx);
    checkStored((await session.run(updateResult, [storable(result), ...record])).changed);
    return result;
  } catch (error) {
    // The query fails if PostgreSQL has aborted the transaction, which then commits nothing.
    const found = session.autocommits ? await session.run(selectUnfinished, record).catch(() => undefined) : undefined;
    throw found?.rows.length === 0 ? failureAfterRollback(error) : error;
  }
}

/** Runs the protocol for a function whose result is JSON. */
export async function runOnceJson<Tx, Result>(session: Session<Tx>, record: OnceRecord, run: (tx: Tx) => Promise<Result> | Result): Promise<Result> {
  return decodeResult(await runOnce(session, record, async (tx) => encodeResult(await run(tx))));
}
