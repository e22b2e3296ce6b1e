import type { Execution } from "./execution.js";
import type { SqlAdapter } from "./sql-adapter.js";
import { beginAndCommit, isInMySqlTransaction, mysqlInsert, mysqlStatements, withMySqlConnection } from "./sql-drivers.js";
import type { MySqlConnection, MySqlPool, PooledConnection } from "./sql-drivers.js";
import { functionsFor, type OrmFunctions } from "./sql-functions.js";
import { withInsert } from "./sql-insert.js";
import type { OnceOptions } from "./sql-once.js";
import type { Job, OutboxOptions } from "./sql-outbox.js";

export interface MySqlFunctions {
  /** Inserts a job into the outbox. Pass the connection that has begun the transaction, not its pool. */
  enqueue(tx: MySqlConnection, job: Job, options?: OutboxOptions): Promise<void>;
  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  once<Connection extends PooledConnection, Result>(
    pool: MySqlPool<Connection>,
    execution: Execution,
    run: (tx: Connection) => Promise<Result> | Result,
    options?: OnceOptions,
  ): Promise<Result>;
  /** Is like `once`, for a result that is stored as it is. */
  onceBytes<Connection extends PooledConnection>(
    pool: MySqlPool<Connection>,
    execution: Execution,
    run: (tx: Connection) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array>;
  /** Deletes the records of `once` that are older than an age, and returns their number. */
  pruneOnce(pool: Pick<MySqlConnection, "query">, ageMs: number): Promise<number>;
}

/** The outbox and `once` for MySQL, through `mysql2/promise`, an ORM or an adapter. */
export const mysql = functionsFor("mysql", mysqlAdapter) as OrmFunctions & MySqlFunctions;

function mysqlAdapter(db: object): SqlAdapter | undefined {
  if (!("query" in db || "getConnection" in db)) {
    return undefined;
  }
  if (typeof Reflect.get(db, "promise") === "function") {
    throw new TypeError("this connection or pool of mysql2 takes callbacks; pass the result of its promise()");
  }
  const adapter: SqlAdapter = {
    inTransaction: () => !("getConnection" in db) && isInMySqlTransaction(db as MySqlConnection),
    runStatement: mysqlStatements(db as MySqlConnection),
    runTransaction(body) {
      if (!("getConnection" in db)) {
        throw new TypeError("once: want a pool of mysql2/promise, not a single connection; wrap any other library in an SqlAdapter");
      }
      return withMySqlConnection(db as MySqlPool<PooledConnection>, (tx) => beginAndCommit(mysqlStatements(tx), (adapter) => body(tx, adapter)));
    },
  };
  return "getConnection" in db ? adapter : withInsert(adapter, mysqlInsert(db as MySqlConnection));
}
