// The outbox and once, on real databases and with the real relay.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { after, Code, Execution, Kind, NonRetryable, route } from "@carillon-scheduler/client";
import { mysql, postgresql, sqlite, type Job, type OnceOptions, type OutboxOptions } from "@carillon-scheduler/client/sql";
import { LeaseSchema } from "@carillon-scheduler/client/v1";
import type { RowDataPacket } from "mysql2/promise";
import { startMySQL, startPostgreSQL, startSqlite } from "./databases.js";
import { runExample } from "./examples.js";
import { eventually, quiet, startServer } from "./server.js";

const server = await startServer();
const { client } = server;

/** Runs a statement in the transaction of once. */
type Exec = (sql: string) => unknown;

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
const first = (row: unknown) => Number(Object.values(row as object)[0]);
const effect = (name: string) => `INSERT INTO effects VALUES ('${name}')`;
const effects = (db: Database, name: string) => db.number(`SELECT COUNT(*) FROM effects WHERE name = '${name}'`);

async function testEveryDatabase(t: TestContext, queue: string, db: Database): Promise<void> {
  await db.exec("CREATE TABLE effects (name VARCHAR(64))");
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

  await t.test("a lost connection is a retryable failure", async () => {
    const lose = (exec: Exec) => Promise.allSettled([exec(killConnection)]).then(() => "lost");
    await assert.rejects(db.once(delivery("lost"), effect("lost"), lose), (error) => !(error instanceof NonRetryable));
    assert.deepEqual([await db.once(delivery("lost"), effect("lost"), () => "retried"), await effects(db, "lost")], ["retried", 1]);
  });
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
    once: (e, sql, then, options) => postgresql.once(pool, e, (tx) => tx.query(sql).then(() => then((sql) => tx.query(sql))), options),
    onceBytes: (e, result) => postgresql.onceBytes(pool, e, () => result),
    pruneOnce: (ageMs) => postgresql.pruneOnce(pool, ageMs),
  };
  await testEveryDatabase(t, "postgresql", db);
  await testAutocommit(t, db);
  await testServer(t, db, "SELECT COUNT(*) FROM pg_locks WHERE NOT granted", "SELECT pg_terminate_backend(pg_backend_pid())");

  await t.test("enqueueing outside a transaction is refused", async () => {
    await assert.rejects(postgresql.enqueue(pool, {}), /not a pool/);
    const idle = await pool.connect();
    await assert.rejects(postgresql.enqueue(idle, {}), /idle connection/).finally(() => idle.release());
  });

  await t.test("the guide's example", async () => {
    await pool.query("CREATE TABLE orders (id SERIAL PRIMARY KEY, item TEXT); CREATE TABLE stock AS SELECT 'bell' AS item, 10 AS count");
    const shop = runExample("orders", { CARILLON_ADDR: server.address, DATABASE_URL: url });
    await eventually(async () => (await db.number("SELECT count FROM stock")) === 9, () => "the item is reserved").finally(() => shop.child.kill());
    assert.deepEqual(await shop.ended, [0, null]);
  });
});

test("MySQL", async (t) => {
  const pool = await startMySQL(t, server.address);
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
    once: (e, sql, then, options) => mysql.once(pool, e, (tx) => tx.query(sql).then(() => then((sql) => tx.query(sql))), options),
    onceBytes: (e, result) => mysql.onceBytes(pool, e, () => result),
    pruneOnce: (ageMs) => mysql.pruneOnce(pool, ageMs),
  };
  await testEveryDatabase(t, "mysql", db);
  const countWaiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO carillon_once%'";
  await testServer(t, db, countWaiting, "KILL CONNECTION_ID()");

  await t.test("enqueueing outside a transaction is refused", async () => {
    await assert.rejects(mysql.enqueue(pool, {}), /not a pool/);
    const idle = await pool.getConnection();
    await assert.rejects(mysql.enqueue(idle, {}), /idle connection/).finally(() => idle.release());
  });

  await t.test("changes after a rollback, as by a deadlock, are not committed", async () => {
    const attempt = db.once(delivery("deadlocked"), "ROLLBACK", (exec) => exec(effect("unrecorded")));
    await assert.rejects(attempt, /the transaction ended/);
    assert.deepEqual([await effects(db, "unrecorded"), await db.number("SELECT @@autocommit")], [0, 1]);
  });
});

test("SQLite", async (t) => {
  const file = await startSqlite(t, server.address);
  const later = <T>(call: () => T) => Promise.resolve().then(call);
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

  await t.test("an asynchronous function is refused", async () => {
    await assert.rejects(later(() => sqlite.once(file, delivery("async"), async (tx) => tx.exec(await later(() => effect("async"))))), /must be synchronous/);
    await assert.rejects(db.once(delivery("async"), effect("async"), () => Promise.resolve()), NonRetryable);
    assert.equal(await effects(db, "async"), 0);
  });

  await t.test("a malformed job or key is refused before it is inserted", () => {
    const cases: [Job, OutboxOptions, RegExp][] = [
      [{ queue: "two words" }, {}, /queue: want/],
      [{}, {}, /idle connection/],
      [{ id: "x".repeat(129) }, {}, /id: want/],
      [{ payloadJson: '1,"queue":"other"' }, {}, /payloadJson: /],
      [{ payloadText: "x".repeat((4 << 20) - '{"payloadText":""}'.length + 1) }, {}, /at most 4194304 bytes of JSON, is 4194305/],
      [{}, { idempotencyKey: "k".repeat(129) }, /idempotencyKey: want/],
      [{}, { sequenceKey: "k".repeat(256) }, /sequenceKey: want/],
      [{}, { sequenceKey: "" }, /sequenceKey: want/],
    ];
    cases.forEach(([job, options, message]) => assert.throws(() => sqlite.enqueue(file, job, options), message));
  });
});
