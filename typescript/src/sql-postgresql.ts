import type { Execution } from "./execution.js";
import { deleteAll, insertRecord, oldRecords, recordOf, runOnce, runOnceJson, type OnceOptions, type Session } from "./sql-once.js";
import { checkTransaction, insertJob, outboxRow, type Job, type OutboxOptions } from "./sql-outbox.js";

/** A `Client` or `PoolClient` of `pg`. */
export interface PgClient {
  query(sql: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number | null }>;
  /** Returns "I" outside a transaction. Versions of `pg` before 8.21 lack it. */
  getTransactionStatus?(): string | null;
}

interface PooledClient extends PgClient {
  release(destroy?: boolean): void;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
}

/** A `Pool` of `pg`. */
export interface PgPool<Client> {
  connect(): Promise<Client>;
  /** Is never called. TypeScript infers `Client` only if the overloads line up with those of `pg`. */
  connect(callback: never): void;
}

/** The outbox and `once` for PostgreSQL, through `pg`. */
export const postgresql = {
  /** Inserts a job into the outbox. Pass the client that has begun the transaction, not its pool. */
  async enqueue(tx: PgClient, job: Job, options?: OutboxOptions): Promise<void> {
    const row = outboxRow(job, options);
    checkTransaction("idleCount" in tx || tx.getTransactionStatus?.() === "I");
    await tx.query(numbered(insertJob), row);
  },

  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  async once<Client extends PooledClient, Result>(
    pool: PgPool<Client>,
    execution: Execution,
    run: (tx: Client) => Promise<Result> | Result,
    options?: OnceOptions,
  ): Promise<Result> {
    const record = recordOf(execution, options);
    return runOnceJson(sessionOf(await pool.connect()), record, run);
  },

  /** Is like `once`, for a result that is stored as it is. */
  async onceBytes<Client extends PooledClient>(
    pool: PgPool<Client>,
    execution: Execution,
    run: (tx: Client) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array> {
    const record = recordOf(execution, options);
    return runOnce(sessionOf(await pool.connect()), record, run);
  },

  /** Deletes the records of `once` that are older than an age, and returns their number. */
  async pruneOnce(pool: PgClient, ageMs: number): Promise<number> {
    const old = oldRecords("CAST(EXTRACT(EPOCH FROM statement_timestamp()) * 1000 AS BIGINT)", ageMs);
    return deleteAll(async () => (await pool.query(`DELETE FROM carillon_once WHERE id IN (SELECT id ${old})`)).rowCount ?? 0);
  },
};

function numbered(sql: string): string {
  let n = 0;
  return sql.replaceAll("?", () => `$${++n}`);
}

function sessionOf<Client extends PooledClient>(client: Client): Session<Client> {
  // Without a listener, losing the connection between statements would end the process. The next statement reports it.
  const ignore = () => {};
  client.on("error", ignore);
  const run = async (sql: string, values?: unknown[]) => {
    const { rows, rowCount } = await client.query(numbered(sql), values);
    return { rows, changed: rowCount ?? 0 };
  };
  return {
    tx: client,
    autocommits: true,
    run,
    insert: async (record) => (await run(`${insertRecord} ON CONFLICT DO NOTHING`, record)).changed === 1,
    release(isBroken) {
      client.release(isBroken);
      client.off("error", ignore);
    },
  };
}
