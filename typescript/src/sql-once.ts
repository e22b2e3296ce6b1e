/**
 * The protocol of `once`. A transaction first inserts a record into `carillon_once`, so a concurrent delivery waits on its primary key
 * until that transaction ends. It then runs the function, and stores the result in the record.
 */
import { NonRetryable } from "./attempt-errors.js";
import { deliveryOf, type Execution } from "./execution.js";
import { decodeExactJson, encodePlainJson } from "./json.js";
import { causes, errorText } from "./outcome.js";
import { maxResultBytes } from "./result.js";
import type { Dialect, SqlAdapter, Values } from "./sql-adapter.js";
import { fragments, inDialect } from "./sql-dialects.js";
import { isKey } from "./sql-outbox.js";

/** Options of `once`. */
export interface OnceOptions {
  /**
   * A business key such as `refund/42`, for which the function commits at most once whichever execution runs. It has 1 to 508 bytes,
   * and is shared by all tenants and queues. Default: once for each execution, or inside `Execution.run` for each durable step.
   * A second call without a key then throws `NonRetryable`, unless the first has failed.
   */
  key?: string;
}

const maxIdBytes = 512;
/** Separates business keys from execution ids, which contain no slash. */
const keyPrefix = "key/";
/** A record's result while its function runs. Other transactions see it only if the function commits by itself. */
const unfinished = "[carillon: unfinished]";
/** It matches no row if the transaction was rolled back meanwhile, as MySQL does after a deadlock whose error the function ignores. */
const isRunning = `id = ? AND fencing = ? AND result = '${unfinished}'`;
/** MySQL's error number for a duplicate key. */
const duplicateEntry = 1062;

/** How a result is stored. Every delivery decodes it, so that the first returns the same as later ones. */
export interface Format {
  encode(result: unknown): Uint8Array;
  decode(bytes: Uint8Array): unknown;
}

export const asBytes: Format = {
  encode(result) {
    if (!(result instanceof Uint8Array)) {
      throw new NonRetryable(`once: rolled back, because onceBytes needs a Uint8Array as the result, not ${typeof result}`);
    }
    return result;
  },
  decode: (bytes) => bytes,
};

export const asJson: Format = {
  encode(result) {
    try {
      return encodePlainJson(result, "result", "convert it first");
    } catch (cause) {
      const advice = "once has rolled back, so return plain JSON or nothing from its function";
      throw new NonRetryable(`cannot encode the result: ${errorText(cause)}; ${advice}`, { cause });
    }
  },
  decode(bytes) {
    try {
      return decodeExactJson(bytes);
    } catch (cause) {
      throw new NonRetryable(`once: the stored result is not JSON that JavaScript can read; use onceBytes: ${errorText(cause)}`, { cause });
    }
  },
};

/** The calls without a key of an attempt or durable step: those that have inserted a record and not failed, and the fingerprints of the records read. */
const histories = new WeakMap<object, { writers: Set<OnceCall>; replayed: Set<string> }>();

/** Code that uses `yield` in place of `await`, so that it also runs on the synchronous drivers of SQLite. */
type Steps<Result> = Generator<unknown, Result, unknown>;
type Query = (sql: string, values: Values) => unknown;

interface StoredRecord {
  /** SQLite returns the unfinished mark as a string. */
  result: ArrayLike<number> | string | null;
  fingerprint: unknown;
  /** Whether this delivery inserted it. */
  own: unknown;
}

/** One call of `once`. */
export class OnceCall {
  readonly #record: [id: string, fencing: string];
  readonly #history = { writers: new Set<OnceCall>(), replayed: new Set<string>() };
  /** The fingerprint that this call has added to the history. */
  #replayed = "";

  constructor(
    private readonly dialect: Dialect,
    private readonly format: Format,
    execution: Execution,
    options: OnceOptions = {},
  ) {
    const step = options.key === undefined ? deliveryOf(execution)?.journal?.calls.currentStep() : undefined;
    const { key = step?.key } = options;
    const [name, value, prefix] = key === undefined ? ["the execution's id", execution.id, ""] : ["the key", key, keyPrefix];
    if (!isKey(value, maxIdBytes - prefix.length)) {
      throw new NonRetryable(`once: ${name} must be 1 to ${maxIdBytes - prefix.length} bytes of UTF-8 without NUL characters`);
    }
    this.#record = [prefix + value, String(execution.fencingNumber)];
    if (options.key === undefined) {
      this.#history = histories.get(step ?? execution) ?? this.#history;
      histories.set(step ?? execution, this.#history);
    }
  }

  async run(adapter: SqlAdapter, effect: (tx: unknown) => unknown): Promise<unknown> {
    let outcome: Promise<unknown> | undefined;
    try {
      await adapter
        .runTransaction(async (tx, inner) => {
          const query: Query = (sql, values) => inner.runStatement(...inDialect(this.dialect, sql, values));
          await (outcome = awaitSteps(this.#steps(query, () => effect(tx))));
        })
        // The body's error takes precedence: Drizzle replaces it if ROLLBACK fails, and Knex reports success after tx.rollback().
        .finally(() => outcome);
    } catch (error) {
      this.#forget();
      throw error;
    }
    if (outcome === undefined) {
      throw new TypeError("once: the adapter's runTransaction returned without calling its body");
    }
    return outcome;
  }

  runSync(transaction: (body: (tx: unknown) => unknown) => unknown, query: Query, effect: (tx: unknown) => unknown): unknown {
    let failure: { error: unknown } | undefined;
    try {
      return transaction((tx) => {
        try {
          return runSteps(this.#steps(query, () => effect(tx)));
        } catch (error) {
          failure = { error };
          throw error;
        }
      });
    } catch (error) {
      this.#forget();
      throw failure ? failure.error : error;
    }
  }

  /** Lets the handler repeat a call that has failed, even if only the response to its commit was lost. */
  #forget(): void {
    this.#history.writers.delete(this);
    this.#history.replayed.delete(this.#replayed);
  }

  *#steps(query: Query, effect: () => unknown): Steps<unknown> {
    const bytes = (yield* this.#insert(query)) ? yield* this.#apply(query, effect) : yield* this.#replay(query);
    return this.format.decode(bytes);
  }

  /** Returns false if the record exists. */
  *#insert(query: Query): Steps<boolean> {
    const { onConflict } = fragments[this.dialect];
    try {
      const count = yield query(`INSERT INTO carillon_once (id, fencing, result) VALUES (?, ?, '${unfinished}') ${onConflict}`, this.#record);
      if (count !== 0 && count !== 1) {
        throw new TypeError("once: the driver or adapter did not return the number of changed rows");
      }
      return count === 1;
    } catch (error) {
      if (causes(error).some((cause) => (cause as { errno?: unknown } | null)?.errno === duplicateEntry || /Duplicate entry/.test(String(cause)))) {
        return false;
      }
      throw error;
    }
  }

  /** Calls the function and stores its result in the record. */
  *#apply(query: Query, effect: () => unknown): Steps<Uint8Array> {
    this.#history.writers.add(this);
    try {
      const result = this.format.encode(yield effect());
      if ((yield query(`UPDATE carillon_once SET result = ? WHERE ${isRunning}`, [storable(result), ...this.#record])) !== 1) {
        throw new Error("once: the transaction ended while the function was running");
      }
      return result;
    } catch (error) {
      throw (yield* this.#autocommitsAfterRollback(query)) ? failureAfterRollback(error) : error;
    }
  }

  *#autocommitsAfterRollback(query: Query): Steps<boolean> {
    const sql = `SELECT COUNT(*) = 0 AND ${fragments[this.dialect].autocommits} AS unsafe FROM carillon_once WHERE ${isRunning}`;
    try {
      const [row] = (yield query(sql, this.#record)) as { unsafe: unknown }[];
      return Number(row?.unsafe) === 1;
    } catch {
      return false; // The connection is lost, or PostgreSQL or the ORM has aborted the transaction, which then commits nothing.
    }
  }

  /** Returns the result of an earlier call. */
  *#replay(query: Query): Steps<Uint8Array> {
    const { fingerprint, readLatest } = fragments[this.dialect];
    const [id, fencing] = this.#record;
    const sql = `SELECT result, fencing = ? AS own, ${fingerprint} AS fingerprint FROM carillon_once WHERE id = ? ${readLatest}`;
    const [row] = (yield query(sql, [fencing, id])) as (StoredRecord | undefined)[];
    if (row === undefined) {
      throw new Error("once: the record was deleted before its result could be read");
    }
    this.#checkRepetition(row);
    const result = typeof row.result === "string" ? new TextEncoder().encode(row.result) : new Uint8Array(row.result ?? []);
    if (Buffer.from(unfinished).equals(result)) {
      throw new NonRetryable("once: the function committed by itself and did not finish; check its changes and its row of carillon_once");
    }
    return result;
  }

  /** Compares records rather than pools, because a handler may use two databases, or one through two pools. */
  #checkRepetition({ own, fingerprint }: StoredRecord): void {
    const { writers, replayed } = this.#history;
    if ((Number(own) === 1 && writers.size > 0) || replayed.has(String(fingerprint))) {
      const advice = "combine the calls, or give each a key";
      throw new NonRetryable(`once: a second call without a key in the same attempt or step cannot be applied; ${advice}`);
    }
    replayed.add((this.#replayed = String(fingerprint)));
  }
}

async function awaitSteps<Result>(steps: Steps<Result>): Promise<Result> {
  let step = steps.next();
  while (!step.done) {
    step = await Promise.resolve(step.value).then((value) => steps.next(value), (error) => steps.throw(error));
  }
  return step.value;
}

function runSteps<Result>(steps: Steps<Result>): Result {
  let step = steps.next();
  while (!step.done) {
    // A query of Drizzle that is returned without run() has not been executed.
    const isPending = typeof (step.value as { then?: unknown } | null | undefined)?.then === "function";
    step = isPending ? steps.throw(new NonRetryable("once: with SQLite, the function must be synchronous")) : steps.next(step.value);
  }
  return step.value;
}

/** Checks a result before it is stored. */
function storable(result: Uint8Array): Buffer {
  if (result.length > maxResultBytes) {
    throw new NonRetryable(`once: rolled back, because the result has ${result.length} bytes; at most ${maxResultBytes} are allowed`);
  }
  if (Buffer.from(unfinished).equals(result)) {
    throw new NonRetryable(`once: rolled back, because the result ${unfinished} is reserved`);
  }
  return Buffer.from(result);
}

/** Wraps a failure after a rollback, on a connection where later statements commit by themselves. A retry would repeat them. */
function failureAfterRollback(error: unknown): NonRetryable {
  const reason = "once: not retried, because the function's changes after a rollback may have been committed; check them";
  // It has no `cause`, because a Snooze there would take precedence.
  return new NonRetryable(error instanceof Error ? `${reason}: ${error.message}` : reason);
}

/** Deletes batches until one is empty, and returns the number of records. */
export async function deleteAll(deleteBatch: () => unknown): Promise<number> {
  let total = 0;
  for (let count; (count = Number(await deleteBatch())) > 0; ) {
    total += count;
  }
  return total;
}
