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
import * as kysely10 from "kysely-0.28.10";
import Sqlite from "libsql";
import { createPool } from "mysql2";
import pg from "pg";
import postgres from "postgres";
import postgres3 from "postgres-3";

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

/** The last version of Kysely that runs statements on a transaction after its end. */
const OldKysely = kysely10.Kysely as unknown as typeof Kysely;

function withKysely(functions: Functions, dialect: Dialect, Database = Kysely): Orm {
  type Tables = { effects: { name: string } };
  const db = new Database<Tables>({ dialect, plugins: [new CamelCasePlugin()] });
  const exec = (on: Kysely<Tables>) => (text: string) => on.executeQuery(CompiledQuery.raw(text)).then(() => {});
  return {
    name: Database === Kysely ? "Kysely" : "Kysely 0.28.10",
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
    withKysely(postgresql, new kysely10.PostgresDialect({ pool: hiddenPool() }) as unknown as Dialect, OldKysely),
    withPostgresJs(postgres(connectionString, { max, onnotice() {} })),
    withPostgresJs3(postgres3(connectionString, { max, onnotice() {} })),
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

function withPostgresJs3(db: postgres3.Sql): Orm {
  const exec = (on: postgres3.TransactionSql) => (text: string) => on.unsafe(text).then(() => {});
  return {
    ...withPostgresJs(db as unknown as postgres.Sql),
    name: "Postgres.js 3",
    once: (e, run, options) => postgresql.once(db, e, (tx) => run(exec(tx)), options),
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
  const oldDialect = new kysely10.MysqlDialect({ pool: createPool({ uri, connectionLimit: max }) as never });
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
    withKysely(mysql, oldDialect as unknown as Dialect, OldKysely),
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
    withKysely(sqlite, new kysely10.SqliteDialect({ database: open() }) as unknown as Dialect, OldKysely),
    withKnex(sqlite, { client: Client, connection: { filename }, useNullAsDefault: true, pool: { min: 1, max: 1 } }),
  ];
}
