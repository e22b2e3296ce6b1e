import type { Execution } from "./execution.js";
import type { SqlAdapter } from "./sql-adapter.js";
import { beginAndCommit, pgStatements, withPgClient, type PgClient, type PgPool, type PooledClient } from "./sql-drivers.js";
import { functionsFor, type OrmFunctions } from "./sql-functions.js";
import { pipelinedPostgresqlInsert, postgresqlInsert, withInsert } from "./sql-insert.js";
import type { OnceOptions } from "./sql-once.js";
import type { Job, OutboxOptions } from "./sql-outbox.js";
import type { PostgresJsFunctions } from "./sql-postgres-js.js";

export interface PgFunctions {
  /** Inserts a job into the outbox. Pass the client that has begun the transaction, not its pool. */
  enqueue(tx: PgClient, job: Job, options?: OutboxOptions): Promise<void>;
  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  once<Client extends PooledClient, Result>(
    pool: PgPool<Client>,
    execution: Execution,
    run: (tx: Client) => Promise<Result> | Result,
    options?: OnceOptions,
  ): Promise<Result>;
  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Client extends PooledClient>(
    pool: PgPool<Client>,
    execution: Execution,
    run: (tx: Client) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array>;
  /** Deletes the records of `once` that are older than an age, and returns their number. */
  pruneOnce(pool: PgClient, ageMs: number): Promise<number>;
}

/** The outbox and `once` for PostgreSQL, through `pg`, Postgres.js, an ORM or an adapter. */
export const postgresql = functionsFor("postgresql", pgAdapter) as OrmFunctions & PostgresJsFunctions & PgFunctions;

function pgAdapter(db: object): SqlAdapter | undefined {
  if (!("query" in db || "connect" in db)) {
    return undefined;
  }
  const client = db as PgClient;
  const mayBeInTransaction = !("idleCount" in db) && client.getTransactionStatus?.() !== "I";
  const adapter: SqlAdapter = {
    inTransaction: () => mayBeInTransaction,
    runStatement: pgStatements(client),
    runTransaction(body) {
      if (!("connect" in db) || "connectionParameters" in db) {
        throw new TypeError("once: want a pool of pg, not a single connection; wrap any other library in an SqlAdapter");
      }
      return withPgClient(db as PgPool<PooledClient>, (tx) => beginAndCommit(pgStatements(tx), (adapter) => body(tx, adapter)));
    },
  };
  if (!mayBeInTransaction) {
    return adapter;
  }
  if (client.getTransactionStatus === undefined) {
    return withInsert(adapter, postgresqlInsert(pgStatements(client)));
  }
  // The status of a busy client may be out of date, because it can be waiting for the response to ROLLBACK.
  return Reflect.get(db, "readyForQuery") === false ? withInsert(adapter, pipelinedPostgresqlInsert(pgStatements(client))) : adapter;
}
