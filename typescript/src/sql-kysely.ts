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
  connection(): Scope;
  transaction(): Scope;
}

export function isKysely(db: object): db is Kysely {
  return "executeQuery" in db && "withoutPlugins" in db;
}

export function kyselyAdapter(db: Kysely, dialect: Dialect): SqlAdapter {
  if (db.isTransaction) {
    return joined(db, statements(db), () => true); // Kysely refuses statements once the transaction has ended.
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

function statements(db: Kysely): RunStatement {
  return async (sql, parameters) => {
    const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
    const { rows, numAffectedRows } = await db.withoutPlugins().executeQuery({ sql, parameters, query, queryId: { queryId: "carillon" } });
    return isSelect(sql) ? rows : Number(numAffectedRows);
  };
}
