/** The adapter for Drizzle. */
import { NonRetryable } from "./attempt-errors.js";
import { checkDialect, isSelect, joined, rowsOrCount, type Dialect, type RunStatement, type SqlAdapter } from "./sql-adapter.js";
import { isInMySqlTransaction, mysqlInsert, withMySqlConnection, withPgClient } from "./sql-drivers.js";
import type { MySqlConnection, MySqlPool, PgClient, PgPool, PooledClient, PooledConnection } from "./sql-drivers.js";
import { postgresqlInsert, withInsert } from "./sql-insert.js";
import { checkPostgresJs } from "./sql-postgres-js.js";

interface Session {
  /** The driver's pool or connection. */
  client: object;
  transaction(body: (tx: Drizzle) => unknown, config?: object): Promise<unknown>;
}

/** The parts of a database or transaction that are used. PostgreSQL and MySQL have `execute`, and SQLite has `all` and `run`. */
export interface Drizzle extends Pick<Session, "transaction">, Record<"execute" | "all" | "run", (query: object) => Promise<unknown>> {
  session: Session;
  dialect: object;
  resultKind?: "sync" | "async";
}

/** Returns the name that Drizzle gives an object's class. Unlike the class's own name, it survives minification. */
function entityKind(value: object | undefined): string {
  return (value?.constructor as Record<symbol, string> | undefined)?.[Symbol.for("drizzle:entityKind")] ?? "";
}

export function isDrizzle(db: object): db is Drizzle {
  return entityKind((db as Partial<Drizzle>).session) !== "";
}

export function drizzleAdapter(db: Drizzle, dialect: Dialect): SqlAdapter {
  checkDialect("Drizzle", entityKind(db.dialect).toLowerCase().replace(/(a?sync)?dialect$/, "").replace(/^pg$/, "postgresql"), dialect);
  const runStatement = statements(db, dialect);
  trackTransactions(db.session);
  if ("rollback" in db) {
    if (drizzleState(db)?.isOpen === false) {
      throw new Error("the transaction has already ended; await the call before that");
    }
    checkPostgresJs(db.session.client);
    const adapter = joined(db, runStatement, () => isOpen(db.session));
    if (entityKind(db.session) === "MySql2Session") {
      return withInsert(adapter, mysqlInsert(db.session.client as MySqlConnection));
    }
    return dialect === "postgresql" ? withInsert(adapter, postgresqlInsert(runStatement)) : adapter;
  }
  return {
    inTransaction: () => false,
    runStatement,
    runTransaction: (body) => transaction(db.session, (tx) => body(tx, { runStatement: statements(tx, dialect) })),
  };
}

/** By transaction, and by its session, which nested transactions share. */
const states = new WeakMap<object, { isOpen: boolean }>();
const tracked = new WeakSet<object>();

/** Is undefined for a transaction that began before this module first saw its kind of database. */
export function drizzleState(tx: Drizzle): { isOpen: boolean } | undefined {
  return states.get(tx) ?? states.get(tx.session);
}

/**
 * Wraps the method with which a class of sessions runs transactions. Drizzle does not record the end of a transaction, so a late
 * statement would join the next one on the same connection.
 */
function trackTransactions(session: Session): void {
  const prototype = session.constructor.prototype as { transaction: Session["transaction"] };
  if (tracked.has(prototype)) {
    return;
  }
  tracked.add(prototype);
  const original = prototype.transaction;
  prototype.transaction = function (this: Session, body, config) {
    async function trackedBody(tx: Drizzle): Promise<unknown> {
      const state = { isOpen: true };
      states.set(tx, state).set(tx.session, state);
      try {
        return await body(tx);
      } finally {
        state.isOpen = false;
      }
    }
    return original.call(this, trackedBody, config);
  };
}

function statements(db: Drizzle, dialect: Dialect): RunStatement {
  return async (sql, params) => {
    const method = dialect !== "sqlite" ? "execute" : isSelect(sql) ? "all" : "run";
    try {
      return rowsOrCount(dialect, sql, await db[method]({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) }));
    } catch (error) {
      throw (error as Error).cause ?? error; // Drizzle's wrapper quotes the whole job, and omits the reason.
    }
  };
}

/** Asks the driver, because Drizzle still runs statements on a transaction that has ended. */
function isOpen(session: Session): Promise<boolean> | boolean {
  switch (entityKind(session)) {
    case "NodePgSession":
      return (session.client as PgClient).getTransactionStatus?.() !== "I";
    case "MySql2Session":
      return isInMySqlTransaction(session.client as MySqlConnection);
    default:
      return true;
  }
}

/** Borrows the connection for Drizzle, which would leak one whose BEGIN fails, and does not listen for its errors. */
function transaction(session: Session, body: (tx: Drizzle) => Promise<void>): Promise<unknown> {
  const transact = (client: object) => (Object.create(session, { client: { value: client } }) as Session).transaction(body);
  const pool: object = session.client;
  if (!["NodePgSession", "NeonSession", "MySql2Session"].includes(entityKind(session))) {
    return session.transaction(body);
  }
  if (Reflect.has(pool, "idleCount")) {
    return withPgClient(pool as PgPool<PooledClient>, transact);
  }
  if (Reflect.has(pool, "getConnection")) {
    return withMySqlConnection(pool as MySqlPool<PooledConnection>, transact);
  }
  throw new NonRetryable("once: the Drizzle database needs a pool, because concurrent handlers would share the transaction of a single connection");
}
