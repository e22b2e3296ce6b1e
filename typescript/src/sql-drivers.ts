/** The connections of pg, mysql2 and SQLite, which applications pass directly or inside an ORM. */
import { rowsOrCount, type RunStatement } from "./sql-adapter.js";
import { inDialect } from "./sql-dialects.js";
import { insertJob, watchForRollback, type Insert } from "./sql-insert.js";

/** A `Client` or `PoolClient` of `pg`. */
export interface PgClient {
  query(sql: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number | null }>;
  /** Returns "I" outside a transaction. Versions of `pg` before 8.21 lack it. */
  getTransactionStatus?(): string | null;
}

export interface PooledClient extends PgClient {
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

/** A `Connection` or `PoolConnection` of `mysql2/promise`. */
export interface MySqlConnection {
  query(sql: string): Promise<[unknown, unknown]>;
  execute(sql: string, values: (string | Uint8Array | null)[]): Promise<[unknown, unknown]>;
}

export interface PooledConnection extends MySqlConnection {
  release(): void;
  destroy(): void;
}

/** A `Pool` of `mysql2/promise`. */
export interface MySqlPool<Connection> {
  getConnection(): Promise<Connection>;
}

/** A `Database` of `better-sqlite3`, or of a package with the same interface, such as `libsql`. */
export interface SqliteDatabase {
  readonly inTransaction: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): {
    run(...values: unknown[]): { changes: number | bigint };
    get(...values: unknown[]): unknown;
  };
}

const ignore = () => {};

export function pgStatements(client: PgClient): RunStatement {
  return async (sql, values) => rowsOrCount("postgresql", sql, await client.query(sql, values));
}

/** Values go in prepared statements, because the driver's own escaping depends on the SQL mode. */
export function mysqlStatements(connection: MySqlConnection): RunStatement {
  return async (sql, values) => rowsOrCount("mysql", sql, await (values.length > 0 ? connection.execute(sql, values) : connection.query(sql)));
}

/** Reports whether a connection is in a transaction, or starts one with its next statement. */
export async function isInMySqlTransaction(connection: MySqlConnection): Promise<boolean> {
  const [inTransaction, autocommit] = [1, 2];
  const [result] = await connection.query("DO 0");
  return ((result as { serverStatus: number }).serverStatus & (inTransaction | autocommit)) !== autocommit;
}

export function mysqlInsert(connection: MySqlConnection): Insert {
  return async (row) => {
    const inner = (connection as { connection?: { query?: unknown } }).connection; // It also receives the SQL of rollback().
    const isRolledBack = typeof inner?.query === "function" ? watchForRollback(inner) : () => false;
    if (!(await isInMySqlTransaction(connection)) || isRolledBack()) {
      return false;
    }
    await mysqlStatements(connection)(...inDialect("mysql", insertJob, row));
    return true;
  };
}

/** Borrows a client for a transaction. After a failure, the client is rolled back, or else discarded. */
export async function withPgClient(pool: PgPool<PooledClient>, transact: (client: PooledClient) => Promise<unknown>): Promise<void> {
  // Without listeners, a lost connection would end the process. The pool replaces an idle one, and the next statement reports a busy one.
  const events = pool as Partial<NodeJS.EventEmitter>;
  if (events.listenerCount?.("error") === 0) {
    events.on?.("error", ignore);
  }
  const client = await pool.connect();
  client.on("error", ignore);
  let isBroken = false;
  try {
    await transact(client);
  } catch (error) {
    await client.query("ROLLBACK").catch(() => (isBroken = true));
    throw error;
  } finally {
    client.release(isBroken);
    client.off("error", ignore);
  }
}

/** Is like {@link withPgClient}, for mysql2. */
export async function withMySqlConnection(pool: MySqlPool<PooledConnection>, transact: (connection: PooledConnection) => Promise<unknown>): Promise<void> {
  const connection = await pool.getConnection();
  let end = () => connection.release();
  const discard = () => (end = () => connection.destroy());
  await withoutAutocommit(mysqlStatements(connection), () => transact(connection), discard).finally(() => end());
}

/**
 * Turns MySQL's autocommit off around a transaction. Otherwise, statements would commit by themselves after a deadlock has ended it.
 * Calls `discard` if the connection cannot be restored.
 */
export async function withoutAutocommit(run: RunStatement, transact: () => Promise<unknown>, discard: () => unknown): Promise<void> {
  const cleanup: string[] = [];
  try {
    if (((await run("SELECT 1 FROM DUAL WHERE @@autocommit", [])) as unknown[]).length > 0) {
      cleanup.push("SET autocommit = 1");
      await run("SET autocommit = 0", []);
    }
    await transact();
  } catch (error) {
    cleanup.unshift("ROLLBACK"); // Turning autocommit on would commit.
    throw error;
  } finally {
    try {
      for (const sql of cleanup) {
        await run(sql, []);
      }
    } catch {
      await discard();
    }
  }
}

/** Runs a transaction on a borrowed connection, whose lender rolls it back after a failure. */
export async function beginAndCommit(runStatement: RunStatement, body: (adapter: { runStatement: RunStatement }) => Promise<void>): Promise<void> {
  await runStatement("BEGIN", []);
  await body({ runStatement });
  await runStatement("COMMIT", []);
}
