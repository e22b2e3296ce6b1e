/** The asynchronous outbox and `once` of every database. ORMs are recognized and typed by their shape, so that none is imported. */
import { AsyncLocalStorage } from "node:async_hooks";
import { NonRetryable } from "./attempt-errors.js";
import type { Execution } from "./execution.js";
import type { Dialect, SqlAdapter } from "./sql-adapter.js";
import { pruneStatement } from "./sql-dialects.js";
import { drizzleAdapter, isDrizzle } from "./sql-drizzle.js";
import { insertRow } from "./sql-insert.js";
import { isKnex, knexAdapter } from "./sql-knex.js";
import { isKysely, kyselyAdapter } from "./sql-kysely.js";
import { asBytes, asJson, deleteAll, OnceCall, type Format, type OnceOptions } from "./sql-once.js";
import { checkTransaction, outboxRow, type Job, type OutboxOptions } from "./sql-outbox.js";
import { isPostgresJs, postgresJsAdapter } from "./sql-postgres-js.js";
import { requireEndWithStep } from "./sql-steps.js";

/** A database or transaction of Drizzle, Kysely or Knex, or an adapter. */
export type Orm = SqlAdapter | ({ transaction: unknown } & ({ $with: unknown } | { withoutPlugins: unknown } | { transactionProvider: unknown }));

/** The type of a database's transactions. */
export type TransactionOf<Db> =
  Db extends SqlAdapter<infer Tx>
    ? Tx
    : Db extends { withoutPlugins: unknown; transaction(): { execute(body: (tx: infer Tx) => never): unknown } }
      ? Tx
      : Db extends { transaction(body: (tx: infer Tx) => never): unknown }
        ? Tx
        : never;

export interface OrmFunctions {
  /** Inserts a job into the outbox, as part of a transaction of Drizzle, Kysely, Knex or an adapter. */
  enqueue(tx: Orm, job: Job, options?: OutboxOptions): Promise<void>;
  /**
   * Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON.
   * If `db` is a transaction, the call becomes part of it.
   */
  once<Db extends Orm, Result>(db: Db, execution: Execution, run: (tx: TransactionOf<Db>) => Result, options?: OnceOptions): Promise<Awaited<Result>>;
  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Db extends Orm>(
    db: Db,
    execution: Execution,
    run: (tx: TransactionOf<Db>) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array>;
  /** Deletes the records of `once` that are older than an age, and returns their number. */
  pruneOnce(db: Orm, ageMs: number): Promise<number>;
}

function ormAdapter(db: object, dialect: Dialect): SqlAdapter | undefined {
  if ("runStatement" in db) return db as SqlAdapter;
  if (isDrizzle(db)) return drizzleAdapter(db, dialect);
  if (isKysely(db)) return kyselyAdapter(db, dialect);
  if (isKnex(db)) return knexAdapter(db, dialect);
  if (isPostgresJs(db) && dialect === "postgresql") return postgresJsAdapter(db);
  return undefined;
}

/** The calls of `once` from whose functions the current code was reached. */
const enclosing = new AsyncLocalStorage<{ db: object; execution: Execution; key: string | undefined; isOpen: boolean }[]>();

/** Makes a call of `once`, unless it would wait for ever for the record that an enclosing call has locked. */
async function unlessNested(db: object, execution: Execution, key: string | undefined, once: () => Promise<unknown>): Promise<unknown> {
  const outer = enclosing.getStore()?.filter((call) => call.isOpen) ?? [];
  if (outer.some((call) => call.db === db && call.execution === execution && call.key === key)) {
    throw new NonRetryable("once: a call inside the function of another needs its own key, or they wait for each other; use the outer transaction");
  }
  const call = { db, execution, key, isOpen: true };
  return enclosing.run([...outer, call], once).finally(() => (call.isOpen = false));
}

/** Returns a database's functions. `driverAdapter` adapts the objects of its plain driver. */
export function functionsFor(dialect: Dialect, driverAdapter: (db: object) => SqlAdapter | undefined) {
  function adapt(db: object): SqlAdapter {
    const given = Object(db) as object;
    const adapter = ormAdapter(given, dialect) ?? driverAdapter(given);
    if (adapter === undefined) {
      throw new TypeError(`want a connection or pool for ${dialect}, a database or transaction of Drizzle, Kysely or Knex, or an SqlAdapter`);
    }
    return adapter;
  }

  const onceAs = (format: Format) => async (db: object, execution: Execution, run: (tx: unknown) => unknown, options?: OnceOptions) => {
    const adapter = adapt(db);
    const call = new OnceCall(dialect, format, execution, options);
    const apply = (tx: unknown) => {
      requireEndWithStep(db, adapter);
      return run(tx);
    };
    return unlessNested(db, execution, options?.key, () => call.run(adapter, apply));
  };

  return {
    async enqueue(tx: object, job: Job, options?: OutboxOptions): Promise<void> {
      const row = outboxRow(job, options);
      const adapter = adapt(tx);
      requireEndWithStep(tx, adapter);
      checkTransaction(!(await insertRow(adapter, dialect, row)));
    },
    once: onceAs(asJson),
    onceBytes: onceAs(asBytes),
    async pruneOnce(db: object, ageMs: number): Promise<number> {
      const sql = pruneStatement(dialect, ageMs);
      return deleteAll(() => adapt(db).runStatement(sql, []));
    },
  };
}
