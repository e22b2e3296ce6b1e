// The outbox and once, on real databases and with the real relay.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { promisify } from "node:util";
import { create, fromJson, type JsonValue } from "@bufbuild/protobuf";
import { after, Code, Execution, Kind, NonRetryable, route } from "@carillon-scheduler/client";
import { mysql, postgresql, sqlite, type Job, type OnceOptions, type OutboxOptions, type SqlAdapter } from "@carillon-scheduler/client/sql";
import { JobSpecSchema, LeaseSchema } from "@carillon-scheduler/client/v1";
import { drizzle } from "drizzle-orm/node-postgres";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import { build } from "esbuild";
import type { Knex } from "knex";
import * as oldKysely from "kysely-0.28.10";
import type { RowDataPacket } from "mysql2/promise";
import pg from "pg";
import postgres from "postgres";
import postgres3 from "postgres-3";
import { startMySQL, startPostgreSQL, startSqlite } from "./databases.js";
import { runExample } from "./examples.js";
import { mysqlOrms, postgresqlOrms, sqliteOrms, type Exec, type Functions, type Orm } from "./orms.js";
import { eventually, quiet, startServer } from "./server.js";

const server = await startServer();
const { client } = server;

/** What the tests need of every database. */
interface Database {
  /** Returns the first column of a query's first row. */
  number(sql: string): Promise<number>;
  exec(sql: string): Promise<unknown>;
  /** Enqueues a job in a transaction, which a statement ends. */
  enqueue(job: Job, end: "COMMIT" | "ROLLBACK", options?: OutboxOptions): Promise<void>;
  /** Runs a statement and then a function in once. Only a database server may be given an asynchronous function. */
  once<R>(execution: Execution, sql: string, then: (exec: Exec) => R | Promise<R>, options?: OnceOptions): Promise<R>;
  onceBytes(execution: Execution, result: Uint8Array): Promise<Uint8Array>;
  pruneOnce(ageMs: number): Promise<number>;
}

let fencingNumber = 0n;
const delivery = (executionId: string) => new Execution(create(LeaseSchema, { executionId, fencingNumber: ++fencingNumber }));
const later = <T>(call: () => T) => Promise.resolve().then(call);
/** Continues after a step, at once if that was synchronous. */
const andThen = <T>(step: unknown, next: () => T) => (step instanceof Promise ? step.then(next) : next());
const repeated = { name: "NonRetryable", message: /a second call without a key/ };
const first = (row: unknown) => Number(Object.values(row as object)[0]);
const effect = (name: string) => `INSERT INTO effects VALUES ('${name}')`;
const effects = (db: Database, name: string) => db.number(`SELECT COUNT(*) FROM effects WHERE name = '${name}'`);

async function testEveryDatabase(t: TestContext, queue: string, db: Database): Promise<void> {
  for (const sql of ["CREATE TABLE IF NOT EXISTS effects (name VARCHAR(64))", "DELETE FROM effects", "DELETE FROM carillon_once"]) {
    await db.exec(sql);
  }
  const relayed = () => eventually(async () => (await db.number("SELECT COUNT(*) FROM carillon_outbox")) === 0, () => "the outbox is empty");

  await t.test("a committed job takes effect once although it is retried, and a rolled-back one is never created", async (t) => {
    const echo = new Kind<string, { text: string }>("echo", { queue });
    const text = `it's "\\ \0 ✓ 🔔 ? $1`;
    const handler = echo.handle(async (text, execution) => {
      const result = await db.once(execution, effect("echo"), () => ({ text: `${text} ${execution.attempt}` }));
      assert.notEqual(execution.attempt, 1, "the first attempt fails after its commit");
      return result;
    });
    t.after(server.work({ queues: [queue], logger: quiet }, route(handler)));
    await db.enqueue(echo.job(text, { id: `${queue}-never` }), "ROLLBACK");
    await db.enqueue(echo.job(text, { id: queue, retry: { firstDelay: { nanos: 1e6 } } }), "COMMIT");
    await relayed();
    assert.deepEqual(await echo.result(client, queue), { text: `${text} 1` });
    assert.equal(await effects(db, "echo"), 1);
    await assert.rejects(client.jobs.getJob({ id: `${queue}-never` }), { code: Code.NotFound });
  });

  await t.test("a row keeps its keys and the exact text of a JSON payload", async () => {
    const payloadJson = '{"id":9007199254740993,"text":"🔔\\u0000"}';
    const job = { queue: `${queue}-later`, schedule: after(3_600_000), payloadJson };
    const options = { idempotencyKey: queue.padEnd(128, "k"), sequenceKey: "€".repeat(85) };
    await db.enqueue(job, "COMMIT", options);
    await db.enqueue(job, "COMMIT", options);
    await relayed();
    const { jobs } = await client.jobs.listJobs({ queue: job.queue });
    assert.equal(jobs.length, 1);
    assert.equal(new TextDecoder().decode((await client.jobs.getJob({ id: jobs[0]!.id })).job!.payload), payloadJson);
  });

  await t.test("a failure or an oversized result is rolled back, so the next attempt runs", async () => {
    const attempt = (then: (exec: Exec) => unknown) => db.once(delivery("failing"), effect("failing"), then);
    await assert.rejects(attempt(() => assert.fail("declined")), /declined/);
    await assert.rejects(attempt((exec) => exec("ROLLBACK")), /the transaction ended while the function was running/);
    await assert.rejects(attempt(() => "x".repeat((256 << 10) - 1)), { name: "NonRetryable", message: /262145 bytes; at most 262144/ });
    assert.equal(await effects(db, "failing"), 0);
    const largest = "x".repeat((256 << 10) - 2);
    assert.deepEqual([await attempt(() => largest), await attempt(() => "again"), await effects(db, "failing")], [largest, largest, 1]);
  });

  await t.test("a business key spans executions, and keys are case-sensitive", async () => {
    const refund = (id: string, key: string) => db.once(delivery(id), effect("refund"), () => id, { key });
    const longest = "é".repeat(254);
    const results = [await refund("a", "k"), await refund("b", "k"), await refund("c", "K"), await refund("d", longest)];
    assert.deepEqual([results, await effects(db, "refund")], [["a", "a", "c", "d"], 3]);
    for (const key of ["", `${longest}x`, "a\0", "\ud800"]) {
      await assert.rejects(refund("e", key), NonRetryable);
    }
  });

  await t.test("no result, and bytes, are repeated as they were", async () => {
    assert.equal(await db.once(delivery("void"), effect("void"), () => {}), undefined);
    assert.equal(await db.once(delivery("void"), effect("void"), () => 1), undefined);
    const bytes = new Uint8Array([0, 0xff, 0x5c]);
    await db.onceBytes(delivery("bytes"), bytes);
    assert.deepEqual(await db.onceBytes(delivery("bytes"), new Uint8Array()), bytes);
    await assert.rejects(db.once(delivery("bytes"), effect("void"), () => {}), /the stored result is not JSON/);
    await assert.rejects(db.onceBytes(delivery("reserved"), Buffer.from("[carillon: unfinished]")), /is reserved/);
  });

  await t.test("a function that commits and then fails does not count as done", async () => {
    const fail = () => assert.fail("declined");
    const attempt = () =>
      db.once(delivery("partial"), effect("partial"), (exec) => {
        const committing = exec("COMMIT");
        return committing instanceof Promise ? committing.then(fail) : fail();
      });
    await assert.rejects(attempt(), /declined/);
    await assert.rejects(attempt(), { name: "NonRetryable", message: /committed by itself and did not finish/ });
    assert.equal(await effects(db, "partial"), 1);
  });

  await t.test("a second call without a key fails, also after a replay", async () => {
    for (const execution of [delivery("twice"), delivery("twice")]) {
      await db.once(execution, effect("debit"), () => "debit");
      await assert.rejects(db.once(execution, effect("credit"), () => "credit"), repeated);
    }
    assert.deepEqual([await effects(db, "debit"), await effects(db, "credit")], [1, 0]);
  });

  await t.test("a call may follow a failed one, and calls with keys may repeat", async () => {
    const execution = delivery("again");
    await assert.rejects(db.once(execution, effect("again"), () => assert.fail("declined")), /declined/);
    for (const key of ["it's \\ ?", undefined, "it's \\ ?"]) {
      await db.once(execution, effect("again"), () => {}, { key });
    }
    assert.equal(await effects(db, "again"), 2);
  });

  await t.test("pruning deletes only old records", async () => {
    const dayMs = 86_400_000;
    const count = () => db.number("SELECT COUNT(*) FROM carillon_once");
    const recent = await count();
    await db.exec(`INSERT INTO carillon_once (id, fencing) VALUES ${Array.from({ length: 1001 }, (_, i) => `('old${i}', 0)`).join()}`);
    await db.exec(`UPDATE carillon_once SET created_at = created_at - ${2 * dayMs} WHERE fencing = 0`);
    await assert.rejects(db.pruneOnce(0), RangeError);
    assert.deepEqual([await db.pruneOnce(3 * dayMs), await db.pruneOnce(dayMs), await count()], [0, 1001, recent]);
  });
}

/** Tests a database on which statements after a rollback commit by themselves. */
async function testAutocommit(t: TestContext, db: Database): Promise<void> {
  await t.test("changes that commit after a rollback are not retried", async () => {
    for (const end of [() => {}, () => assert.fail("declined")]) {
      const attempt = db.once(delivery("unrecorded"), "ROLLBACK", (exec) => {
        const inserting = exec(effect("unrecorded"));
        return inserting instanceof Promise ? inserting.then(end) : end();
      });
      await assert.rejects(attempt, { name: "NonRetryable", message: /after a rollback may have been committed/ });
    }
    assert.equal(await effects(db, "unrecorded"), 2);
    await assert.rejects(db.once(delivery("invalid"), "SELECT missing", () => {}), (error) => !(error instanceof NonRetryable));
  });
}

/** Takes a query that counts the deliveries waiting for a lock, and a statement that kills its own connection. */
async function testServer(t: TestContext, db: Database, countWaiting: string, killConnection: string): Promise<void> {
  /** Starts a second delivery during the first, which ends only when the second waits for it. */
  async function race(id: string, end: () => string) {
    let second: Promise<string> | undefined;
    const [outcome] = await Promise.allSettled([
      db.once(delivery(id), effect(id), async () => {
        second = db.once(delivery(id), effect(id), () => "second");
        await eventually(async () => (await db.number(countWaiting)) > 0, () => "the second delivery waits");
        return end();
      }),
    ]);
    return [outcome.status === "fulfilled" ? outcome.value : "failed", await second, await effects(db, id)];
  }

  await t.test("of two deliveries that race, one commits and both return its result", async () => {
    assert.deepEqual(await race("race", () => "first"), ["first", "first", 1]);
  });

  await t.test("a waiting delivery runs if the first rolls back", async () => {
    assert.deepEqual(await race("takeover", () => assert.fail()), ["failed", "second", 1]);
  });

  await t.test("of two concurrent calls without a key, one fails", async () => {
    for (const execution of [delivery("together"), delivery("together")]) {
      const calls = [1, 2].map(() => db.once(execution, effect("together"), () => {}));
      await assert.rejects(Promise.all(calls), repeated);
      await Promise.any(calls);
    }
  });

  await t.test("a lost connection is a retryable failure", async () => {
    const lose = (exec: Exec) => Promise.allSettled([exec(killConnection)]).then(() => "lost");
    await assert.rejects(db.once(delivery("lost"), effect("lost"), lose), (error) => !(error instanceof NonRetryable));
    assert.deepEqual([await db.once(delivery("lost"), effect("lost"), () => "retried"), await effects(db, "lost")], ["retried", 1]);
  });
}

/** Runs the tests of every database, and then the given ones, through each ORM. The plain driver observes the effects. */
async function testOrms(t: TestContext, plain: Database, functions: Functions, orms: Orm[], more: (t: TestContext, db: Database) => Promise<void>) {
  const api = functions as typeof postgresql;
  for (const [i, orm] of orms.entries()) {
    const [queue, handle] = [`${t.name}-${i}`, orm.db as SqlAdapter];
    const db: Database = {
      ...plain,
      async enqueue(job, end, options) {
        const finish = () => assert.equal(end, "COMMIT");
        const ended = later(() => orm.transaction((tx) => andThen(api.enqueue(tx as SqlAdapter, job, options), finish)));
        await (end === "COMMIT" ? ended : assert.rejects(ended, assert.AssertionError));
      },
      once: async (e, sql, then, options) => await orm.once(e, (exec) => andThen(exec(sql), () => then(exec)), options),
      onceBytes: async (e, result) => api.onceBytes(handle, e, () => result),
      pruneOnce: (ageMs) => api.pruneOnce(handle, ageMs),
    };
    await t.test(orm.name, async (t) => {
      t.after(() => orm.close());
      await testEveryDatabase(t, queue, db);
      await more(t, db);
      await testOrm(t, db, api, orm);
    });
  }
}

type Transact = (body: (tx: object) => Promise<unknown>) => Promise<unknown>;

/** Enqueues at many points around a rollback: before it is sent, while it is in flight, and afterwards. */
async function testRollbackRace(db: Database, api: typeof postgresql, transaction: Transact) {
  const queue = `rolled-back-${randomUUID()}`;
  async function wait(turns: number, turn: () => unknown) {
    for (let i = 0; i < turns; i++) {
      await turn();
    }
  }
  for (const turn of [() => {}, setImmediate]) {
    for (let lead = -20; lead <= 20; lead++) {
      let enqueueing: Promise<void> | undefined;
      const ended = transaction((tx) => {
        enqueueing = wait(-lead, turn).then(() => api.enqueue(tx as SqlAdapter, { queue }));
        return Promise.all([enqueueing, wait(lead, turn).then(() => assert.fail("declined"))]);
      });
      await assert.rejects(ended, /declined/);
      await Promise.allSettled([enqueueing]);
    }
  }
  // The relay deletes a row only after it has created the job.
  assert.equal(await db.number(`SELECT COUNT(*) FROM carillon_outbox WHERE job LIKE '%${queue}%'`), 0);
  assert.deepEqual((await client.jobs.listJobs({ queue })).jobs, []);
}

async function testSteps(t: TestContext, api: typeof postgresql, transaction: Transact, calls = ["enqueue", "once"]): Promise<void> {
  const queue = `steps-${randomUUID()}`;
  const kind = new Kind<string, void>("step", { queue });
  const handler = kind.handle(async (call, execution) => {
    await execution.run("own", () => transaction((tx) => api.enqueue(tx as SqlAdapter, {})).then(() => {}));
    const write = (tx: SqlAdapter) => (call === "once" ? api.once(tx, execution, () => {}) : api.enqueue(tx, {}));
    await transaction((tx) => execution.run("write", () => write(tx as SqlAdapter)));
  });
  t.after(server.work({ queues: [queue], logger: quiet, concurrency: 1 }, route(handler)));
  for (const call of calls) {
    await client.jobs.createJob({ job: kind.job(call, { id: `${queue}-${call}` }) });
    await assert.rejects(kind.result(client, `${queue}-${call}`), /step "write" has left its changes in an open transaction of \w+/);
  }
}

async function testOrm(t: TestContext, db: Database, api: typeof postgresql, orm: Orm): Promise<void> {
  await t.test("enqueueing outside a transaction, or after its end, is refused", async () => {
    await assert.rejects(later(() => api.enqueue(orm.db as SqlAdapter, {})), /pass its transaction/);
    const [ended] = (await orm.transaction((tx) => [tx])) as [SqlAdapter];
    await assert.rejects(later(() => api.enqueue(ended, {})), /transaction/i);
  });

  await t.test("no job commits when another branch rolls its transaction back", { skip: orm.name.startsWith("synchronous") }, async () => {
    await testRollbackRace(db, api, async (body) => await orm.transaction(body));
    const [ended] = (await orm.transaction((tx) => [tx])) as [SqlAdapter];
    await assert.rejects(api.once(ended, delivery("ended"), () => assert.fail("the function has run")), /transaction/i);
  });

  await t.test("concurrent calls enqueue in one transaction", async () => {
    const queue = `concurrent-${randomUUID()}`;
    const enqueue = (tx: object) => api.enqueue(tx as SqlAdapter, { queue });
    const isSync = orm.name.startsWith("synchronous");
    await orm.transaction((tx) => (isSync ? [tx, tx, tx].map(enqueue) : Promise.all([tx, tx, tx].map(enqueue))));
    await eventually(async () => (await client.jobs.listJobs({ queue })).jobs.length === 3, () => "the jobs are relayed");
  });

  await t.test("once leaves its connection in autocommit mode", async () => {
    await orm.once(delivery("default"), () => {});
    await Promise.all([1, 2, 3].map(() => orm.exec(effect("alone"))));
    assert.equal(await effects(db, "alone"), 3);
  });

  await t.test("once is a part of the application's transaction", async () => {
    const once = (tx: object, exec: Exec, end = () => {}) => api.once(tx as SqlAdapter, delivery("joined"), () => andThen(exec(effect("joined")), end));
    const decline = () => assert.fail("declined");
    await assert.rejects(later(() => orm.transaction((tx, exec) => andThen(once(tx, exec), decline))), /declined/);
    await orm.transaction((tx, exec) => {
      const failing = () => once(tx, exec, decline);
      return orm.name.startsWith("synchronous") ? assert.throws(failing, /declined/) : assert.rejects(failing, /declined/);
    });
    assert.equal(await effects(db, "joined"), 0);
    await orm.transaction(once);
    await orm.transaction(once);
    assert.equal(await effects(db, "joined"), 1);
  });

  if (!orm.name.startsWith("synchronous")) {
    await t.test("a late call does not join the next transaction of its connection", async () => {
      const [ended] = (await orm.transaction((tx) => [tx])) as [SqlAdapter];
      await orm.transaction(() => assert.rejects(api.enqueue(ended, {}), /transaction/i));
    });
  }

  if (!orm.name.startsWith("synchronous") && orm.name !== "an adapter") {
    await t.test("a step must end the transaction in which it writes", (t) =>
      testSteps(t, api, async (body) => await orm.transaction(body)));
  }

  if (orm.name === "Knex") {
    await t.test("a function that calls rollback does not succeed", async () => {
      await assert.rejects(api.once(orm.db as Knex, delivery("rollback"), async (tx) => void (await tx.rollback())), /already complete/);
    });

    await t.test("a savepoint does not end the transaction of a step", async (t) => {
      const queue = `savepoint-${randomUUID()}`;
      const kind = new Kind<null, void>("step", { queue });
      const handler = kind.handle((_, execution) =>
        (orm.db as Knex).transaction((tx) => execution.run("write", () => tx.transaction((inner) => api.enqueue(inner, {})))),
      );
      t.after(server.work({ queues: [queue], logger: quiet }, route(handler)));
      await client.jobs.createJob({ job: kind.job(null, { id: queue }) });
      await assert.rejects(kind.result(client, queue), /open transaction of Knex/);
    });
  }
}

test("PostgreSQL", async (t) => {
  const { pool, url } = await startPostgreSQL(t, server.address);
  const db: Database = {
    number: async (sql) => first((await pool.query(sql)).rows[0]),
    exec: (sql) => pool.query(sql),
    async enqueue(job, end, options) {
      const tx = await pool.connect();
      await tx.query("BEGIN");
      await postgresql.enqueue(tx, job, options);
      await tx.query(end);
      tx.release();
    },
    once: (e, sql, then, options) =>
      postgresql.once(pool, e, (tx) => tx.query(sql).then(() => then((sql) => tx.query(sql).then(() => {}))), options),
    onceBytes: (e, result) => postgresql.onceBytes(pool, e, () => result),
    pruneOnce: (ageMs) => postgresql.pruneOnce(pool, ageMs),
  };
  await testEveryDatabase(t, "postgresql", db);
  async function testPostgreSQL(t: TestContext, db: Database) {
    await testAutocommit(t, db);
    await testServer(t, db, "SELECT COUNT(*) FROM pg_locks WHERE NOT granted", "SELECT pg_terminate_backend(pg_backend_pid())");
  }
  await testPostgreSQL(t, db);
  await testOrms(t, db, postgresql, postgresqlOrms(url), testPostgreSQL);

  await t.test("Drizzle's pool survives the loss of an idle connection, of a busy one, and of one before BEGIN", async (t) => {
    const small = new pg.Pool({ connectionString: url, max: 1, application_name: "small" });
    t.after(() => small.end());
    const once = (run = async () => {}) => postgresql.once(drizzle(small), delivery(`small-${fencingNumber}`), run);
    const kill = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'small'";
    await once();
    await pool.query(kill);
    await eventually(() => small.totalCount === 0, () => "the idle connection is dropped");
    await assert.rejects(once(async () => void (await pool.query(kill))), /connection/i);
    small.once("acquire", (client: pg.PoolClient) => void client.query(kill).catch(() => {}));
    await assert.rejects(once(), /begin/);
    await once();
  });

  await t.test("calls without a key may use two databases, but not one through two pools", async (t) => {
    await pool.query("CREATE SCHEMA other; CREATE TABLE other.carillon_once (LIKE carillon_once INCLUDING ALL)");
    const [same, other] = [new pg.Pool({ connectionString: url }), new pg.Pool({ connectionString: url, options: "-c search_path=other" })];
    t.after(() => Promise.all([same.end(), other.end()]));
    for (const execution of [delivery("two"), delivery("two")]) {
      const once = (on: pg.Pool, result: number) => postgresql.once(on, execution, () => result);
      assert.deepEqual(await Promise.all([once(pool, 1), once(other, 2)]), [1, 2]);
      await assert.rejects(once(same, 3), repeated);
    }
  });

  await t.test("a client that does not report its status enqueues only in a transaction", async () => {
    await postgresql.once(pool, delivery("no status"), (tx) => postgresql.enqueue({ query: (sql, values) => tx.query(sql, values) }, {}));
    await assert.rejects(postgresql.enqueue({ query: (sql, values) => pool.query(sql, values) }, {}), /not a pool/);
  });

  await t.test("the transactions of libraries that cannot notice a late call are refused", async (t) => {
    const kysely = new oldKysely.Kysely({ dialect: new oldKysely.PostgresDialect({ pool: new pg.Pool({ connectionString: url }) }) });
    const sql = postgres3(url);
    t.after(() => Promise.all([kysely.destroy(), sql.end()]));
    const enqueue = (tx: object) => postgresql.enqueue(tx as SqlAdapter, {});
    await assert.rejects(kysely.transaction().execute(enqueue), /version of Kysely.*upgrade/);
    await assert.rejects(sql.begin(enqueue), /version of Postgres.js.*upgrade/);
    await assert.rejects(drizzlePostgresJs(sql as never).transaction(enqueue), /version of Postgres.js.*upgrade/);
  });

  await t.test("a step must end the transaction in which a client enqueues", async (t) => {
    const transaction: Transact = async (body) => {
      const tx = await pool.connect();
      await tx.query("BEGIN");
      await body(tx).finally(() => tx.query("ROLLBACK").finally(() => tx.release()));
    };
    await testSteps(t, postgresql, transaction, ["enqueue"]);
  });

  await t.test("an unsuitable database, or overlapping calls in one transaction, are refused", async () => {
    const execution = delivery("unsuitable");
    await assert.rejects(postgresql.once(drizzle(new pg.Client(url)), execution, () => {}), /needs a pool/);
    await assert.rejects(postgresql.once(new pg.Client(url) as never, execution, () => {}), /want a pool of pg/);
    await assert.rejects(mysql.once(drizzle(pool), execution, () => {}), /is for postgresql, but was passed to a function of mysql/);
    await assert.rejects(postgresql.enqueue(undefined as never, {}), /Drizzle, Kysely or Knex, or an SqlAdapter/);
    await drizzle(pool).transaction(async (tx) => {
      const [one, two] = ["one", "two"].map((key) => postgresql.once(tx, execution, () => {}, { key }));
      await Promise.all([one, assert.rejects(two!, /await each call/)]);
    });
  });

  await t.test("a call that would wait for its enclosing call is refused", async () => {
    for (const [i, on] of [pool, drizzle(pool)].entries()) {
      const execution = delivery(`nested-${i}`);
      const once = (key: string | undefined, run: () => unknown) => postgresql.once(on as pg.Pool, execution, run, { key });
      for (const key of [undefined, `outer-${i}`]) {
        await assert.rejects(once(key, () => once(key, () => 1)), { name: "NonRetryable", message: /needs its own key/ });
        assert.equal(await once(key, () => once(`inner-${i}`, () => 2)), 2);
      }
    }
  });

  await t.test("a result that is not JSON is rolled back, and the error says so", async () => {
    await assert.rejects(db.once(delivery("bigint"), effect("bigint"), () => 1n), /BigInt; once has rolled back/);
    await assert.rejects(db.once(delivery("bigint"), effect("bigint"), () => new Date()), /Date.*once has rolled back/);
    assert.equal(await effects(db, "bigint"), 0);
  });

  await t.test("enqueue needs no response from a wrapper around the connection", async () => {
    await postgresql.once(pool, delivery("wrapped"), async (tx) => {
      const query = async (sql: string, values: unknown[]) => void (await tx.query(sql, values));
      await postgresql.enqueue({ query } as never, { queue: "wrapped" });
    });
    await eventually(async () => (await client.jobs.listJobs({ queue: "wrapped" })).jobs.length === 1, () => "the job is relayed");
  });

  await t.test("the ORMs are recognized in a minified bundle", async () => {
    const outfile = "dist/test/orm-program.min.cjs";
    const external = ["better-sqlite3", "mariadb", "mysql", "oracledb", "pg-query-stream", "sqlite3", "tedious"]; // Knex's other drivers
    await build({ entryPoints: ["dist/test/orm-program.js"], outfile, bundle: true, minify: true, platform: "node", external });
    assert.equal((await promisify(execFile)(process.execPath, [outfile, url])).stdout, "bundled,bundled,bundled\n");
    await eventually(async () => (await client.jobs.listJobs({ queue: "bundled" })).jobs.length === 3, () => "the jobs are relayed");
  });

  await t.test("enqueueing outside a transaction is refused", async () => {
    await assert.rejects(postgresql.enqueue(pool, {}), /not a pool/);
    const idle = await pool.connect();
    await assert.rejects(postgresql.enqueue(idle, {}), /idle connection/).finally(() => idle.release());
  });

  await t.test("no job commits when another branch rolls a client's transaction back", () =>
    testRollbackRace(db, postgresql, async (body) => {
      const tx = await pool.connect();
      await tx.query("BEGIN");
      await body(tx).finally(() => tx.query("ROLLBACK")).finally(() => tx.release());
    }));

  await t.test("a reserved connection of Postgres.js enqueues only in a transaction, and cannot serve once", async (t) => {
    const sql = postgres(url);
    t.after(() => sql.end({ timeout: 0 }));
    const reserved = await sql.reserve();
    await assert.rejects(postgresql.enqueue(reserved, { queue: "reserved" }), /idle connection/);
    await assert.rejects(postgresql.once(reserved, delivery("reserved connection"), () => {}), /not a reserved connection/);
    await reserved`BEGIN`;
    await postgresql.enqueue(reserved, { queue: "reserved" });
    await reserved`COMMIT`;
    await eventually(async () => (await client.jobs.listJobs({ queue: "reserved" })).jobs.length === 1, () => "the job is relayed");
  });

  await t.test("the guide's example", async () => {
    await pool.query("CREATE TABLE orders (id SERIAL PRIMARY KEY, item TEXT); CREATE TABLE stock AS SELECT 'bell' AS item, 10 AS count");
    const shop = runExample("orders", { CARILLON_ADDR: server.address, DATABASE_URL: url });
    await eventually(async () => (await db.number("SELECT count FROM stock")) === 9, () => "the item is reserved").finally(() => shop.child.kill());
    assert.deepEqual(await shop.ended, [0, null]);
  });
});

test("MySQL", async (t) => {
  const { pool, url } = await startMySQL(t, server.address);
  const db: Database = {
    number: async (sql) => first((await pool.query<RowDataPacket[]>(sql))[0][0]),
    exec: (sql) => pool.query(sql),
    async enqueue(job, end, options) {
      const tx = await pool.getConnection();
      await tx.beginTransaction();
      await mysql.enqueue(tx, job, options);
      await tx.query(end);
      tx.release();
    },
    once: (e, sql, then, options) =>
      mysql.once(pool, e, (tx) => tx.query(sql).then(() => then((sql) => tx.query(sql).then(() => {}))), options),
    onceBytes: (e, result) => mysql.onceBytes(pool, e, () => result),
    pruneOnce: (ageMs) => mysql.pruneOnce(pool, ageMs),
  };
  await testEveryDatabase(t, "mysql", db);
  const countWaiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO carillon_once%'";
  async function testMySQL(t: TestContext, db: Database) {
    await testServer(t, db, countWaiting, "KILL CONNECTION_ID()");
    await t.test("changes after a rollback, as by a deadlock, are not committed", async () => {
      const attempt = db.once(delivery("deadlocked"), "ROLLBACK", (exec) => exec(effect("unrecorded")));
      await assert.rejects(attempt, { name: "Error", message: /the transaction ended/ });
      assert.deepEqual([await effects(db, "unrecorded"), await db.number("SELECT @@autocommit")], [0, 1]);
    });
  }
  await testMySQL(t, db);
  await pool.query("SET GLOBAL sql_mode = CONCAT(@@sql_mode, ',NO_BACKSLASH_ESCAPES')"); // It breaks the ORMs' escaping.
  await testOrms(t, db, mysql, mysqlOrms(url), testMySQL);

  await t.test("enqueueing outside a transaction is refused", async () => {
    await assert.rejects(mysql.enqueue(pool, {}), /not a pool/);
    const idle = await pool.getConnection();
    await assert.rejects(mysql.enqueue(idle, {}), /idle connection/).finally(() => idle.release());
  });

  await t.test("no job commits when another branch rolls a connection's transaction back", () =>
    testRollbackRace(db, mysql as unknown as typeof postgresql, async (body) => {
      const tx = await pool.getConnection();
      await tx.beginTransaction();
      await body(tx).finally(() => tx.rollback()).finally(() => tx.release());
    }));

  await t.test("once refuses a single connection, and a pool that takes callbacks", async () => {
    const single = await pool.getConnection();
    await assert.rejects(mysql.once(single as never, delivery("single"), () => {}), /want a pool/).finally(() => single.release());
    await assert.rejects(mysql.once(pool.pool as never, delivery("callbacks"), () => {}), /its promise\(\)/);
  });
});

test("SQLite", async (t) => {
  const file = await startSqlite(t, server.address);
  const db: Database = {
    number: (sql) => later(() => first(file.prepare(sql).get())),
    exec: (sql) => later(() => file.exec(sql)),
    enqueue: (job, end, options) =>
      later(() => {
        file.exec("BEGIN IMMEDIATE");
        sqlite.enqueue(file, job, options);
        file.exec(end);
      }),
    once: async (e, sql, then, options) => sqlite.once(file, e, (tx) => (tx.exec(sql), then((sql) => void tx.exec(sql))), options),
    onceBytes: (e, result) => later(() => sqlite.onceBytes(file, e, () => result)),
    pruneOnce: (ageMs) => sqlite.pruneOnce(file, ageMs),
  };
  await testEveryDatabase(t, "sqlite", db);
  await testAutocommit(t, db);
  const main = file.prepare("SELECT file FROM pragma_database_list").get() as { file: string };
  await testOrms(t, db, sqlite, sqliteOrms(main.file), testAutocommit);

  await t.test("an asynchronous function is refused", async () => {
    await assert.rejects(later(() => sqlite.once(file, delivery("async"), async (tx) => tx.exec(await later(() => effect("async"))))), /must be synchronous/);
    await assert.rejects(db.once(delivery("async"), effect("async"), () => Promise.resolve()), NonRetryable);
    assert.equal(await effects(db, "async"), 0);
  });

  await t.test("enqueue agrees with the server at each limit", async () => {
    const text = (n: number) => "x".repeat(n);
    const pairs = (n: number) => Object.fromEntries(Array.from({ length: n }, (_, i) => [`k${i}`, "v"]));
    const limits: [number, (n: number) => Job][] = [
      [256 << 10, (n) => ({ payload: new Uint8Array(n) })],
      [128, (n) => ({ uniqueKey: text(n) })],
      [128, (n) => ({ debounceKey: text(n) })],
      [128, (n) => ({ fairnessKey: text(n) })],
      [64, (n) => ({ labels: pairs(n) })],
      [63, (n) => ({ labels: { [text(n)]: "v" } })],
      [256, (n) => ({ labels: { k: text(n) } })],
      [64, (n) => ({ headers: pairs(n) })],
      [128, (n) => ({ headers: { [text(n)]: "v" } })],
      [4096, (n) => ({ headers: { k: text(n) } })],
      [4095, (n) => ({ headers: { a: text(n), b: text(4095), c: text(4095), d: text(4095) } })],
      [9, (priority) => ({ priority })],
      [1000, (maxAttempts) => ({ retry: { maxAttempts } })],
      [100, (n) => ({ steps: Object.keys(pairs(n)).map((name) => ({ name })) })],
    ];
    for (const [limit, make] of limits) {
      await client.jobs.createJob({ job: { ...make(limit), queue: "limits" } });
      await db.enqueue(make(limit), "ROLLBACK");
      await assert.rejects(client.jobs.createJob({ job: make(limit + 1) }), { code: Code.InvalidArgument });
      assert.throws(() => sqlite.enqueue(file, make(limit + 1)), RangeError);
    }
  });

  await t.test("enqueue agrees with the server on options and steps", async () => {
    const cases = JSON.parse(readFileSync("../client/sqljobs/testdata/limits.json", "utf8")) as [string, JsonValue, JsonValue][];
    for (const [field, valid, invalid] of cases) {
      await db.enqueue(fromJson(JobSpecSchema, valid), "ROLLBACK");
      const message = new RegExp(field.replaceAll("_", ""), "i");
      assert.throws(() => sqlite.enqueue(file, fromJson(JobSpecSchema, invalid)), { name: "RangeError", message });
    }
  });

  await t.test("a payload above the default limit is refused unless the limit is raised", async () => {
    assert.throws(() => sqlite.enqueue(file, { payload: new Uint8Array(300_000) }), /is 300000; .*maxPayloadBytes/);
    await db.enqueue({ payload: new Uint8Array(1 << 20) }, "ROLLBACK", { maxPayloadBytes: 1 << 20 });
  });

  await t.test("a malformed job or key is refused before it is inserted", () => {
    const cases: [Job, OutboxOptions, RegExp][] = [
      [{ queue: "two words" }, {}, /queue: want/],
      [{}, {}, /idle connection/],
      [{ id: "x".repeat(129) }, {}, /id: want/],
      [{ payloadJson: '1,"queue":"other"' }, {}, /payloadJson: /],
      [{ payloadText: "\u0001".repeat(1 << 20) }, { maxPayloadBytes: 1 << 20 }, /at most 4194304 bytes of JSON/],
      [{}, { idempotencyKey: "k".repeat(129) }, /idempotencyKey: want/],
      [{}, { sequenceKey: "k".repeat(256) }, /sequenceKey: want/],
      [{}, { sequenceKey: "" }, /sequenceKey: want/],
      [{ payloadText: "x".repeat((1 << 20) + 1) }, { maxPayloadBytes: 1 << 20 }, /payload: want at most 1048576 bytes, is 1048577/],
      [{ steps: [{ payloadJson: '"é"' }] }, { maxPayloadBytes: 3 }, /steps\[0].payload: want at most 3 bytes, is 4/],
      [{ payloadText: "x", steps: [{ name: "a", payload: new Uint8Array(1 << 20) }] }, { maxPayloadBytes: 1 << 20 }, /those of the steps/],
      [{}, { maxPayloadBytes: 0 }, /maxPayloadBytes: want/],
      [{}, { maxPayloadBytes: (1 << 20) + 1 }, /maxPayloadBytes: want/],
    ];
    cases.forEach(([job, options, message]) => assert.throws(() => sqlite.enqueue(file, job, options), message));
  });
});
