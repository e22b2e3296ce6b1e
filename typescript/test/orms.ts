// The real ORMs on each database, and an adapter as a user would write it.
import { createRequire } from "node:module";
import type { Execution } from "@carillon-scheduler/client";
import { mysql, postgresql, sqlite, type OnceOptions, type SqlAdapter } from "@carillon-scheduler/client/sql";
import { BetterSQLiteSession } from "drizzle-orm/better-sqlite3/session";
import { drizzle as drizzleMySql } from "drizzle-orm/mysql2";
import { drizzle as drizzlePg } from "drizzle-orm/node-postgres";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import { BaseSQLiteDatabase, SQLiteSyncDialect } from "drizzle-orm/sqlite-core";
import knex, { type Knex } from "knex";
import { CamelCasePlugin, CompiledQuery, Kysely, MysqlDialect, PostgresDialect, SqliteDialect } from "kysely";
import type { Dialect, Transaction } from "kysely";
import Sqlite from "libsql";
import { createPool } from "mysql2";
import pg from "pg";
import postgres from "postgres";

export type Functions = typeof postgresql | typeof mysql | typeof sqlite;
/** Runs a statement in a transaction. */
export type Exec = (sql: string) => unknown;

/** An ORM's database. `once` is written out for each, so that the compiler checks the type of its transaction. */
export interface Orm {
  name: string;
  db: object;
  exec: Exec;
  transaction(body: (tx: object, exec: Exec) => unknown): unknown;
  once<R>(execution: Execution, run: (exec: Exec) => R, options?: OnceOptions): R | Promise<Awaited<R>>;
  close(): unknown;
}

/** A leaked connection soon exhausts so small a pool. */
const max = 3;

function withKysely(functions: Functions, dialect: Dialect): Orm {
  type Tables = { effects: { name: string } };
  const db = new Kysely<Tables>({ dialect, plugins: [new CamelCasePlugin()] });
  const exec = (on: Kysely<Tables>) => (text: string) => on.executeQuery(CompiledQuery.raw(text)).then(() => {});
  return {
    name: "Kysely",
    db,
    exec: exec(db),
    transaction: (body) => db.transaction().execute(async (tx) => await body(tx, exec(tx))),
    once: (e, run, options) => (functions as typeof sqlite).once(db, e, (tx) => run(exec(tx satisfies Transaction<Tables>)), options),
    close: () => db.destroy(),
  };
}

function withKnex(functions: Functions, config: Knex.Config): Orm {
  const db = knex({ pool: { min: 0, max }, log: { warn() {} }, ...config });
  const exec = (on: Knex) => (text: string) => on.raw(text).then(() => {});
  return {
    name: "Knex",
    db,
    exec: exec(db),
    transaction: (body) => db.transaction(async (tx) => await body(tx, exec(tx))),
    once: (e, run, options) => (functions as typeof mysql).once(db, e, (tx) => run(exec(tx satisfies Knex.Transaction)), options),
    close: () => db.destroy(),
  };
}

export function postgresqlOrms(connectionString: string): Orm[] {
  const db = drizzlePg(new pg.Pool({ connectionString, max }));
  const exec = (on: Pick<typeof db, "execute">) => (text: string) => on.execute(text).then(() => {});
  const hiddenPool = () =>
    new pg.Pool({ connectionString, max }).on("error", () => {}).on("connect", (client) => client.on("error", () => {}));
  return [
    {
      name: "Drizzle",
      db,
      exec: exec(db),
      transaction: (body) => db.transaction(async (tx) => await body(tx, exec(tx))),
      once: (e, run, options) => postgresql.once(db, e, (tx) => run(exec(tx)), options),
      close: () => db.$client.end(),
    },
    withKysely(postgresql, new PostgresDialect({ pool: hiddenPool() })),
    withPostgresJs(postgres(connectionString, { max, onnotice() {} })),
    withDrizzleOnPostgresJs(postgres(connectionString, { max, onnotice() {} })),
    withKnex(postgresql, { client: "pg", connection: connectionString }),
    withAdapter(knex({ client: "pg", connection: connectionString, log: { warn() {} } })),
  ];
}

function withPostgresJs(db: postgres.Sql): Orm {
  const exec = (on: Pick<postgres.Sql, "unsafe">) => (text: string) => on.unsafe(text).then(() => {});
  return {
    name: "Postgres.js",
    db,
    exec: exec(db),
    transaction: (body) => db.begin(async (tx) => await body(tx, exec(tx))),
    once: (e, run, options) => postgresql.once(db, e, (tx) => run(exec(tx satisfies postgres.TransactionSql)), options),
    close: () => db.end({ timeout: 0 }),
  };
}

function withDrizzleOnPostgresJs(client: postgres.Sql): Orm {
  const db = drizzlePostgresJs(client);
  const exec = (on: Pick<typeof db, "execute">) => (text: string) => on.execute(text).then(() => {});
  return {
    name: "Drizzle on Postgres.js",
    db,
    exec: exec(db),
    transaction: (body) => db.transaction(async (tx) => await body(tx, exec(tx))),
    once: (e, run, options) => postgresql.once(db, e, (tx) => run(exec(tx)), options),
    close: () => client.end({ timeout: 0 }),
  };
}

function adapt(db: Knex): SqlAdapter<Knex.Transaction> {
  return {
    inTransaction: () => db.isTransaction === true,
    async runStatement(sql, values) {
      const { rows, rowCount } = await db.raw<{ rows: unknown[]; rowCount: number }>(sql.replace(/\$\d+/g, "?"), values);
      return sql.startsWith("SELECT") ? rows : rowCount;
    },
    runTransaction: (body) => db.transaction((tx) => body(tx, adapt(tx))),
  };
}

function withAdapter(db: Knex): Orm {
  const exec = (on: Knex) => (text: string) => on.raw(text).then(() => {});
  return {
    name: "an adapter",
    db: adapt(db),
    exec: exec(db),
    transaction: (body) => db.transaction(async (tx) => await body(adapt(tx), exec(tx))),
    once: (e, run, options) => postgresql.once(adapt(db), e, (tx) => run(exec(tx)), options),
    close: () => db.destroy(),
  };
}

export function mysqlOrms(uri: string): Orm[] {
  const pool = createPool({ uri, connectionLimit: max });
  const db = drizzleMySql(pool);
  const exec = (on: Pick<typeof db, "execute">) => (text: string) => on.execute(text).then(() => {});
  return [
    {
      name: "Drizzle",
      db,
      exec: exec(db),
      transaction: (body) => db.transaction(async (tx) => await body(tx, exec(tx))),
      once: (e, run, options) => mysql.once(db, e, (tx) => run(exec(tx)), options),
      close: () => pool.promise().end(),
    },
    withKysely(mysql, new MysqlDialect({ pool: createPool({ uri, connectionLimit: max }) })),
    withKnex(mysql, { client: "mysql2", connection: uri }),
  ];
}

/** Gives the ORMs libsql in place of better-sqlite3, which has the same interface but needs a compiler to install. */
export function sqliteOrms(filename: string): Orm[] {
  function open() {
    return new Sqlite(filename, { timeout: 60_000 });
  }
  const BetterSqlite = createRequire(import.meta.url)("knex/lib/dialects/better-sqlite3") as typeof Knex.Client;
  class Client extends BetterSqlite {
    _driver() {
      return open;
    }
  }
  const [file, dialect] = [open(), new SQLiteSyncDialect()];
  const db = new BaseSQLiteDatabase("sync", dialect, new BetterSQLiteSession(file, dialect, undefined), undefined);
  const exec = (on: Pick<typeof db, "run">) => (text: string) => void on.run(text);
  return [
    {
      name: "synchronous Drizzle",
      db,
      exec: exec(db),
      transaction: (body) => db.transaction((tx) => body(tx, exec(tx))),
      once: (e, run, options) => sqlite.once(db, e, (tx) => run(exec(tx)), options),
      close: () => file.close(),
    },
    withKysely(sqlite, new SqliteDialect({ database: open() })),
    withKnex(sqlite, { client: Client, connection: { filename }, useNullAsDefault: true, pool: { min: 1, max: 1 } }),
  ];
}
