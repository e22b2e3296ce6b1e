/** The adapter for Knex. */
import { checkDialect, joined, rowsOrCount, type Dialect, type RunStatement, type SqlAdapter, type Values } from "./sql-adapter.js";
import { withoutAutocommit } from "./sql-drivers.js";

/** The parts of a database or transaction that are used. */
interface Knex {
  isTransaction?: boolean;
  parentTransaction?: Knex;
  isCompleted(): boolean;
  raw(sql: string, values: Values): Promise<unknown> & { connection(connection: object): Promise<unknown> };
  transaction(body: (tx: Knex) => Promise<unknown>, config: { connection?: object }): Promise<unknown>;
  client: {
    dialect: string;
    acquireConnection(): Promise<{ destroy(): void }>;
    releaseConnection(connection: object): Promise<void>;
  };
}

export function isKnex(db: object): db is Knex {
  return "raw" in db && "transactionProvider" in db;
}

export function knexAdapter(db: Knex, dialect: Dialect): SqlAdapter {
  checkDialect("Knex", db.client.dialect.replace("sqlite3", "sqlite"), dialect);
  if (db.isTransaction) {
    return joined(db, statements(db, dialect), () => !db.isCompleted());
  }
  return {
    inTransaction: () => false,
    runStatement: statements(db, dialect),
    async runTransaction(body) {
      const transact = (connection?: object) => db.transaction((tx) => body(tx, { runStatement: statements(tx, dialect) }), { connection });
      if (dialect !== "mysql") {
        return transact();
      }
      const connection = await db.client.acquireConnection();
      try {
        await withoutAutocommit(statements(db, dialect, connection), () => transact(connection), () => connection.destroy());
      } finally {
        await db.client.releaseConnection(connection);
      }
    },
  };
}

function statements(db: Knex, dialect: Dialect, connection?: object): RunStatement {
  return async (sql, values) => {
    if (dialect === "sqlite" && /^(INSERT|UPDATE|DELETE)/.test(sql)) {
      return ((await db.raw(`${sql} RETURNING 1`, values)) as unknown[]).length; // With the sqlite3 driver, Knex reports no count.
    }
    const query = db.raw(sql.replace(/\$\d+/g, "?"), values);
    return rowsOrCount(dialect, sql, await (connection ? query.connection(connection) : query));
  };
}
