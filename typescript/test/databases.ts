// Real databases for the tests, with Carillon's tables. The servers' programs must be on PATH.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { chown, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { promisify } from "node:util";
import Sqlite from "libsql";
import { createPool } from "mysql2/promise";
import pg from "pg";
import { binary, eventually, freePort } from "./server.js";

const run = promisify(execFile);

/** The servers refuse to run as root, so they then run as nobody. */
const user = process.getuid?.() === 0 ? { uid: 65534, gid: 65534 } : undefined;

/** Holds a test's files and processes, and removes them in reverse order when the test ends. */
class Site {
  readonly #cleanups: (() => unknown)[] = [];

  private constructor(readonly dir: string) {}

  static async create(t: TestContext): Promise<Site> {
    const site = new Site(await mkdtemp(join(tmpdir(), "carillon-database-")));
    t.after(async () => {
      for (const cleanup of site.#cleanups.reverse()) {
        await cleanup();
      }
      await rm(site.dir, { recursive: true });
    });
    if (user) {
      await chown(site.dir, user.uid, user.gid);
    }
    return site;
  }

  defer(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup);
  }

  /** Starts a program, and returns a function that reads its log. */
  start(program: string, args: string[], stopSignal: NodeJS.Signals, options = {}): () => string {
    const child = spawn(program, args, { ...options, stdio: ["ignore", "ignore", "pipe"] });
    const exited = once(child, "exit");
    let log = "";
    child.stderr.on("data", (chunk: Buffer) => (log += chunk.toString()));
    this.defer(() => (child.kill(stopSignal), exited));
    return () => `${program} is ready; it says\n${log}`;
  }

  /** Starts the relay from a database to a server. */
  async relay(url: string, address: string): Promise<void> {
    const file = join(this.dir, "database.url");
    await writeFile(file, url, { mode: 0o600 });
    this.start(binary, ["outbox", "run", "--database-url-file", file, "--addr", address], "SIGKILL");
  }
}

async function schema(database: string): Promise<string> {
  return (await run(binary, ["outbox", "schema", "--database", database])).stdout;
}

/** Starts PostgreSQL and a relay to the server at an address. */
export async function startPostgreSQL(t: TestContext, address: string): Promise<{ pool: pg.Pool; url: string }> {
  const site = await Site.create(t);
  const [port, options] = [await freePort(), { cwd: site.dir, ...user }];
  await run("initdb", ["--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"], options);
  const log = site.start("postgres", ["-D", "data", "-h", "127.0.0.1", "-p", `${port}`, "-k", ""], "SIGQUIT", options);
  const url = `postgres://postgres@127.0.0.1:${port}/postgres`;
  const pool = new pg.Pool({ connectionString: url });
  pool.on("error", () => {}); // The server may stop before the last connection has closed.
  site.defer(() => pool.end());
  await eventually(() => pool.query("SELECT 1").then(() => true), log);
  await pool.query(await schema("postgresql"));
  await site.relay(url, address);
  return { pool, url };
}

/** Starts MySQL and a relay to the server at an address. */
export async function startMySQL(t: TestContext, address: string) {
  const site = await Site.create(t);
  const [port, options] = [await freePort(), { cwd: site.dir, ...user }];
  const common = ["--no-defaults", `--datadir=${join(site.dir, "data")}`, "--skip-log-bin", "--performance-schema=OFF"];
  await run("mysqld", [...common, "--initialize-insecure"], options);
  const flags = [...common, "--bind-address=127.0.0.1", `--port=${port}`, "--socket=mysql.sock", "--mysqlx=OFF"];
  const log = site.start("mysqld", flags, "SIGKILL", options);
  const admin = createPool({ host: "127.0.0.1", port, user: "root", multipleStatements: true });
  site.defer(() => admin.end());
  await eventually(() => admin.query("SELECT 1").then(() => true), log);
  await admin.query(`CREATE DATABASE test; USE test; ${await schema("mysql")}`);
  const url = `mysql://root@127.0.0.1:${port}/test`;
  const pool = createPool(url);
  site.defer(() => pool.end());
  await site.relay(url, address);
  return { pool, url };
}

/** Creates a SQLite database, and starts a relay to the server at an address. */
export async function startSqlite(t: TestContext, address: string): Promise<Sqlite.Database> {
  const site = await Site.create(t);
  const file = join(site.dir, "test.db");
  const db = new Sqlite(file);
  site.defer(() => db.close());
  db.exec(`PRAGMA busy_timeout = 60000; PRAGMA journal_mode = WAL; ${await schema("sqlite")}`);
  await site.relay(`sqlite:${file}`, address);
  return db;
}
