import type { Execution } from "./execution.js";
import { deleteAll, insertRecord, oldRecords, recordOf, runOnce, runOnceJson, type OnceOptions, type Session } from "./sql-once.js";
import { checkTransaction, insertJob, outboxRow, type Job, type OutboxOptions } from "./sql-outbox.js";

/** A `Connection` or `PoolConnection` of `mysql2/promise`. */
export interface MySqlConnection {
  query(sql: string): Promise<[unknown, unknown]>;
  execute(sql: string, values: (string | Uint8Array | null)[]): Promise<[unknown, unknown]>;
}

interface PooledConnection extends MySqlConnection {
  release(): void;
  destroy(): void;
}

/** A `Pool` of `mysql2/promise`. */
export interface MySqlPool<Connection> {
  getConnection(): Promise<Connection>;
}

/** MySQL's error number for a duplicate key. */
const duplicateEntry = 1062;

/** The outbox and `once` for MySQL, through `mysql2/promise`. */
export const mysql = {
  /** Inserts a job into the outbox. Pass the connection that has begun the transaction, not its pool. */
  async enqueue(tx: MySqlConnection, job: Job, options?: OutboxOptions): Promise<void> {
    const row = outboxRow(job, options);
    checkTransaction("getConnection" in tx || (await commitsEachStatement(tx)));
    await tx.execute(insertJob, row);
  },

  /** Calls `run` in a transaction that commits at most once for the execution, and returns its result, which is stored as JSON. */
  async once<Connection extends PooledConnection, Result>(
    pool: MySqlPool<Connection>,
    execution: Execution,
    run: (tx: Connection) => Promise<Result> | Result,
    options?: OnceOptions,
  ): Promise<Result> {
    const record = recordOf(execution, options);
    return runOnceJson(await sessionOf(await pool.getConnection()), record, run);
  },

  /** Is like `once`, for a result that is stored as it is. */
  async onceBytes<Connection extends PooledConnection>(
    pool: MySqlPool<Connection>,
    execution: Execution,
    run: (tx: Connection) => Promise<Uint8Array> | Uint8Array,
    options?: OnceOptions,
  ): Promise<Uint8Array> {
    const record = recordOf(execution, options);
    return runOnce(await sessionOf(await pool.getConnection()), record, run);
  },

  /** Deletes the records of `once` that are older than an age, and returns their number. */
  async pruneOnce(pool: Pick<MySqlConnection, "query">, ageMs: number): Promise<number> {
    const old = oldRecords("TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(3)) DIV 1000", ageMs);
    return deleteAll(async () => ((await pool.query(`DELETE ${old}`))[0] as { affectedRows: number }).affectedRows);
  },
};

/** Reports whether a connection is in autocommit mode and outside a transaction. */
async function commitsEachStatement(connection: MySqlConnection): Promise<boolean> {
  const [inTransaction, autocommit] = [1, 2];
  const [result] = await connection.query("DO 0");
  return ((result as { serverStatus: number }).serverStatus & (inTransaction | autocommit)) === autocommit;
}

/** Turns autocommit off until the release. Otherwise, statements would commit by themselves after a deadlock has ended the transaction. */
async function sessionOf<Connection extends PooledConnection>(connection: Connection): Promise<Session<Connection>> {
  let autocommits: boolean;
  try {
    autocommits = await commitsEachStatement(connection);
    if (autocommits) {
      await connection.query("SET autocommit = 0");
    }
  } catch (error) {
    connection.destroy();
    throw error;
  }
  const run: Session<Connection>["run"] = async (sql, values) => {
    // Values go in prepared statements, because the driver's own escaping depends on the SQL mode.
    const [result] = await (values ? connection.execute(sql, values) : connection.query(sql));
    return Array.isArray(result) ? { rows: result, changed: 0 } : { rows: [], changed: (result as { affectedRows: number }).affectedRows };
  };
  return {
    tx: connection,
    autocommits: false,
    run,
    async insert(record) {
      try {
        await run(insertRecord, record);
        return true;
      } catch (error) {
        if ((error as { errno?: number }).errno !== duplicateEntry) {
          throw error;
        }
        return false;
      }
    },
    async release(isBroken) {
      if (autocommits && !isBroken) {
        await connection.query("SET autocommit = 1").catch(() => (isBroken = true));
      }
      return isBroken ? connection.destroy() : connection.release();
    },
  };
}
