/** The adapter for Kysely. */
import { isSelect, joined, type Dialect, type RunStatement, type SqlAdapter } from "./sql-adapter.js";
import { inDialect } from "./sql-dialects.js";
import { withoutAutocommit } from "./sql-drivers.js";
import { insertJob, postgresqlInsert, watchForRollback, withInsert } from "./sql-insert.js";
import { warnOfUsage } from "./usage.js";

interface Connection {
  executeQuery(query: object): Promise<{ rows: unknown[]; numAffectedRows?: bigint }>;
}

interface Executor {
  /** Lends the transaction's connection exclusively, except that COMMIT and ROLLBACK do not wait for it in older versions. */
  provideConnection<Result>(body: (connection: Connection) => Promise<Result>): Promise<Result>;
}

interface Scope {
  execute(body: (db: Kysely) => Promise<unknown>): Promise<unknown>;
}

/** The parts of a database or transaction that are used. */
interface Kysely extends Connection {
  isTransaction: boolean;
  withoutPlugins(): Kysely;
  getExecutor(): Executor;
  connection(): Scope;
  transaction(): Scope;
}

export function isKysely(db: object): db is Kysely {
  return "executeQuery" in db && "withoutPlugins" in db;
}

export function kyselyAdapter(db: Kysely, dialect: Dialect): SqlAdapter {
  if (db.isTransaction) {
    return transactionAdapter(db, dialect);
  }
  return {
    inTransaction: () => false,
    runStatement: statements(db),
    runTransaction(body) {
      const transact = (scope: Kysely) => scope.transaction().execute((tx) => body(tx, { runStatement: statements(tx) }));
      if (dialect !== "mysql") {
        return transact(db);
      }
      return db.connection().execute((connection) => {
        const run = statements(connection);
        // Kysely has no way to discard a connection, but the pool drops one that the server has closed.
        return withoutAutocommit(run, () => transact(connection), () => run("KILL CONNECTION_ID()", []).catch(() => {}));
      });
    },
  };
}

/**
 * Up to 0.28.10, Kysely runs statements on a transaction that has ended. Later versions refuse them, but at first only after the response
 * to ROLLBACK. The executor's shape shows the version even in a minified bundle, and an unknown shape only costs the checks.
 */
function transactionAdapter(tx: Kysely, dialect: Dialect): SqlAdapter {
  const executor = tx.getExecutor();
  const run = statements(tx);
  if (Object.getOwnPropertySymbols(executor.constructor).length > 0) {
    return joined(tx, run, () => true);
  }
  if (Object.getPrototypeOf(executor.constructor) !== Function.prototype) {
    const risk = "so a late call can join the next transaction of its connection";
    warnOfUsage(console, `this version of Kysely does not notice that a transaction has ended, ${risk}; upgrade to 0.28.11 or newer`);
  }
  if (dialect === "postgresql") {
    return withInsert(joined(tx, run, () => true), postgresqlInsert(run)); // The savepoint of once fails outside a transaction.
  }

  async function ifOpen(body: (run: RunStatement) => unknown): Promise<boolean> {
    await run("SELECT 1", []); // provideConnection bypasses Kysely's own check.
    return executor.provideConnection(async (connection) => {
      const isRolledBack = watchForRollback(connection, "executeQuery");
      const direct = statementsOn(connection);
      if (!(await isOpen(direct, dialect)) || isRolledBack()) {
        return false;
      }
      await body(direct);
      return true;
    });
  }
  const adapter = joined(tx, run, () => ifOpen(() => {}));
  return withInsert(adapter, (row) => ifOpen((direct) => direct(...inDialect(dialect, insertJob, row))));
}

/** Outside a transaction, MySQL forgets a savepoint immediately. Inside one, SQLite refuses to begin another. */
async function isOpen(run: RunStatement, dialect: Dialect): Promise<boolean> {
  if (dialect === "sqlite") {
    return run("BEGIN", []).then(() => run("COMMIT", []).then(() => false), () => true);
  }
  await run("SAVEPOINT carillon_probe", []);
  return run("RELEASE SAVEPOINT carillon_probe", []).then(() => true, () => false);
}

function statements(db: Kysely): RunStatement {
  return statementsOn(db.withoutPlugins());
}

function statementsOn(connection: Connection): RunStatement {
  return async (sql, parameters) => {
    const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
    const { rows, numAffectedRows } = await connection.executeQuery({ sql, parameters, query, queryId: { queryId: "carillon" } });
    return isSelect(sql) ? rows : Number(numAffectedRows);
  };
}
