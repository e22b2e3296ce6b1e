/** The adapter for Kysely. */
import { isSelect, joined, type Dialect, type RunStatement, type SqlAdapter } from "./sql-adapter.js";
import { withoutAutocommit } from "./sql-drivers.js";

interface Scope {
  execute(body: (db: Kysely) => Promise<unknown>): Promise<unknown>;
}

/** The parts of a database or transaction that are used. */
interface Kysely {
  isTransaction: boolean;
  withoutPlugins(): Kysely;
  executeQuery(query: object): Promise<{ rows: unknown[]; numAffectedRows?: bigint }>;
  getExecutor(): object;
  connection(): Scope;
  transaction(): Scope;
}

export function isKysely(db: object): db is Kysely {
  return "executeQuery" in db && "withoutPlugins" in db;
}

export function kyselyAdapter(db: Kysely, dialect: Dialect): SqlAdapter {
  if (db.isTransaction) {
    checkVersion(db);
    return joined(db, statements(db), () => true);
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
 * Refuses the versions that run a statement after ROLLBACK has been sent. The executor of the others has a static member under a symbol,
 * which shows even in a minified bundle.
 */
function checkVersion(tx: Kysely): void {
  if (Object.getOwnPropertySymbols(tx.getExecutor().constructor).length === 0) {
    throw new TypeError("this version of Kysely lets a late call escape from its transaction; upgrade to 0.28.21, 0.29.10 or newer");
  }
}

function statements(db: Kysely): RunStatement {
  const connection = db.withoutPlugins();
  return async (sql, parameters) => {
    const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
    const { rows, numAffectedRows } = await connection.executeQuery({ sql, parameters, query, queryId: { queryId: "carillon" } });
    return isSelect(sql) ? rows : Number(numAffectedRows);
  };
}
