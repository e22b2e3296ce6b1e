import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { create, isMessage } from "@bufbuild/protobuf";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { after, ChildFailed, Code, connect, durationFromMs, Execution, isolate, Kind } from "@carillon-scheduler/client/node";
import { route, Suspended, type Interrupted, type Middleware, type Stored } from "@carillon-scheduler/client/node";
import { sqlite } from "@carillon-scheduler/client/sql";
import { ExecutionState, LeaseSchema, RecordJournalRequestSchema, RecordJournalResultSchema, RecordJournalResponseSchema } from "@carillon-scheduler/client/v1";
import * as web from "@carillon-scheduler/client/web";
import Sqlite from "libsql";
import { sendMail } from "../examples/mail.js";
import runTrial, { trial } from "../examples/trial.js";
import handlers, { branches, careless, echo, oversized } from "./durable-handlers.js";
import { client, day, executionOf, handlersUrl, jump, launch, launchWith, namesOf, parent, resultNow, routesOf } from "./durable-jobs.js";
import { server, square, type Body } from "./durable-jobs.js";
import { binary, eventually } from "./server.js";

test("a month-long job with a signal and a child runs on the virtual clock", async (t) => {
  t.after(server.work({ queues: ["default"] }, runTrial));
  t.after(server.work({ queues: ["mail"] }, route(sendMail.handle(({ to }) => `sent to ${to}`))));
  const [early, late, never] = [await trial.enqueue(client, { to: "ada" }), await trial.enqueue(client, { to: "bob" }), await trial.enqueue(client, { to: "" })];
  await client.signalJob(early.id, "confirmed");
  await client.signalJob(early.id, "confirmed");
  await assert.rejects(client.signalJob(early.id, "confirmed", false), { code: Code.AlreadyExists });
  await server.advance(day / 2);
  await client.signalExecution((await executionOf(late.id)).id, "confirmed", true);
  await server.advance(day);
  assert.equal(await resultNow(never), "not confirmed");
  await server.advance(29 * day - 1);
  assert.match(String(await resultNow(early)), /^\S{36} sent to ada$/);
  assert.equal((await executionOf(late.id)).suspension?.name, "trial");
  await server.advance(10);
  assert.match(String(await resultNow(late)), /sent to bob$/);
});

for (const mode of ["worker", "process", "thread"] as const) {
  const handler = () => (mode === "worker" ? handlers : isolate(handlersUrl, { mode }));

  test(`a handler in a ${mode} waits without a deadline, which is no failure in logs or middleware`, async (t) => {
    const seen = new Set<string>();
    const observe: Middleware = (next) => (e, signal) =>
      next(e, signal).then((result) => (seen.add(e.isSuspended ? "suspended" : "done"), result), () => void seen.add("failed"));
    const job = await launch(t, handler(), branches, { concurrency: 1, middleware: [observe] });
    await server.advance(day);
    assert.deepEqual((await job.execution()).suspension?.signals, ["go"]);
    await client.signalJob(job.id, "go", { n: 0 });
    await server.advance(0);
    assert.deepEqual([await resultNow(job), [...seen], job.warnings], [[1, "hello", { n: 0 }], ["suspended", "done"], []]);

    const big = await oversized.enqueue(client, undefined, { queue: (await job.execution()).queue });
    await server.advance(1);
    await assert.rejects(big.result(), /"big": its result has 262146 bytes; the limit is 262144/);
  });
}

test("a suspended branch that nobody awaits does not end the process, but another rejection still does", async (t) => {
  const job = await launch(t, isolate(handlersUrl), careless, {}, { retry: { maxAttempts: 1 } });
  assert.ok((await job.execution()).suspension);
  assert.deepEqual(job.warnings, []);
  await server.advance(1000);
  await assert.rejects(job.result(), /nobody catches this/);
});

test("D2: a worker that records after losing its lease is refused and stops", async (t) => {
  let thaw: (() => void) | undefined;
  let why: string | undefined;
  const ran: number[] = [];
  const body: Body = async (e, signal) => {
    const frozen = () => new Promise<string>((resolve) => (thaw = () => resolve("stale")));
    const value = await e.run("charge", () => (e.attempt === 1 ? frozen() : "current")).catch(() => {});
    await e.run("ship", () => ran.push(e.attempt)).catch(() => (why = (signal.reason as Interrupted).why));
    return value;
  };
  const job = await launchWith(t, connect(server.address), body, { lease: durationFromMs(3_600_000) });
  await eventually(() => thaw !== undefined, () => "the function runs");
  await jump(3_600_001);
  thaw!();
  await eventually(() => why !== undefined, () => "the first attempt stops");
  await jump(60_000);
  assert.deepEqual([await job.result(), why, ran], ["current", "lost", [2]]);
});

test("D5: one slot gathers 1,000 children, one of which fails, and the parent resumes once", async (t) => {
  const body: Body = async (e) => {
    const children = await Promise.all(Array.from({ length: 1000 }, (_, n) => e.start(`square-${n}`, square, n, { queue: e.queue })));
    const outcomes = await e.gather(children);
    await assert.rejects(children[13]!.result(), ChildFailed);
    return [e.attempt, outcomes.map((outcome) => (outcome.succeeded ? outcome.result() : outcome.error))];
  };
  const job = await launch(t, routesOf(body), parent, { concurrency: 1, prefetch: 200 });
  assert.deepEqual(await resultNow(job), [2, Array.from({ length: 1000 }, (_, n) => (n === 13 ? "unlucky" : n * n))]);
});

test("D7: new code inserts a step and catches everything around a sleep", async (t) => {
  const ran: string[] = [];
  let isNew = false;
  const job = await launch(t, async (e) => {
    const step = (name: string) => e.run(name, () => ran.push(name));
    if (isNew) {
      await step("inserted");
    }
    await step("before");
    await e.sleep("settle", day).catch((error) => assert.ok(error instanceof Suspended));
    await step("after").catch(() => {});
  });
  const { id, suspension } = await job.execution();
  isNew = true;
  await client.backlog.retryExecution({ id });
  await server.advance(day / 2);
  assert.deepEqual([ran, (await job.execution()).suspension], [["before", "inserted"], suspension]);
  await server.advance(day);
  await resultNow(job);
  assert.deepEqual(ran, ["before", "inserted", "after"]);
});

test("parallel branches get as far as they can before the attempt suspends", async (t) => {
  const ran: string[] = [];
  const job = await launch(t, routesOf((e) => {
    const step = (name: string) => e.run(name, () => void ran.push(name));
    const remind = () => step("draft").then(() => step("send")).then(() => e.sleep("pause", 1000)).then(() => step("remind"));
    return Promise.all([e.waitAny("reply", ["yes", "no"]), remind()]).then(([reply]) => reply);
  }));
  assert.deepEqual(ran, ["draft", "send"]);
  await server.advance(1000);
  assert.deepEqual(ran, ["draft", "send", "remind"]);
  await client.signalJob(job.id, "no", null);
  await server.advance(0);
  assert.deepEqual(await resultNow(job), { name: "no", payload: null });
});

test("the last try of a failed step stores nothing and is retried, even beside a wait, and its siblings are recorded", async (t) => {
  const ran: string[] = [];
  const job = await launch(t, routesOf((e) => {
    const flaky = () => e.run("flaky", () => (ran.push("flaky"), assert.notEqual(e.attempt, 1)));
    return Promise.all([e.wait("never"), flaky().catch(flaky), e.run("slow", () => ran.push("slow"))]);
  }));
  assert.deepEqual((await namesOf(job.id)).sort(), ["flaky", "never", "slow"]); // parallel branches are recorded in any order
  await server.advance(60_000);
  assert.deepEqual(ran, ["flaky", "slow", "flaky", "flaky"]);
});

test("children may be workflows and plain jobs, and first returns the one that ends first", async (t) => {
  const once = square.step();
  const fourth = new Kind<number, number>("fourth", { steps: [once, square.step({ name: "again", payloadFrom: once })] });
  const job = await launch(t, routesOf(async (e) => {
    const slow = await e.start("slow", { queue: e.queue, schedule: after(5000) });
    const fast = await e.start("fast", fourth, 3, { queue: e.queue });
    const winners = [await e.first("winner", [slow, fast]), await e.first("nobody", [slow], { timeoutMs: 1000 })];
    const [text, number] = await e.gather([slow, fast]);
    return [winners.map((one) => one?.name ?? "timeout"), Buffer.from(text.bytes()).toString(), number.result() satisfies number];
  }));
  await server.advance(5000);
  assert.deepEqual(await resultNow(job), [["fast", "timeout"], "plain text", 81]);
});

test("an uncaught failure of a child makes a dead letter, and a requeue can forget it", async (t) => {
  let n = 13;
  const job = await launch(t, routesOf(async (e) => (await e.start("child", square, n, { queue: e.queue })).result()));
  const { id, state, error } = await job.execution();
  assert.deepEqual([state, error], [ExecutionState.DEAD, 'child "child" failed: unlucky']);
  n = 2;
  await client.executions.requeueDeadLetters({ executionIds: [id], forget: ["child"] });
  await server.advance(10);
  assert.equal(await resultNow(job), 4);
});

const many = (count: number, call: (name: string) => Promise<unknown>) => Promise.all(Array.from({ length: count }, (_, i) => call(`n${i}`)));
const mistakes: [string, RegExp, (e: Execution) => Promise<unknown>][] = [
  ["a repeated name", /"a" is used twice/, (e) => e.run("a", () => 1).then(() => e.sleep("a", 1))],
  ["a long name", /1 to 128 bytes/, (e) => e.run("é".repeat(65), () => 1)],
  ["a name of another kind", /recorded as a sleep, so a run needs/, (e) => (e.attempt === 1 ? e.sleep("a", 1) : e.run("a", () => 1))],
  ["a nested call", /step "outer" makes a durable call/, (e) => e.run("outer", () => Promise.resolve().then(() => e.sleep("inner", 1)))],
  ["a repeated wait", /as in waitAny\(`a \$\{round\}`, \["a"\]\)/, (e) => e.wait("a", { timeoutMs: 0 }).then(() => e.wait("a"))],
  ["an unencodable result", /"a": JSON cannot represent a Map/, (e) => e.run("a", () => new Map())],
  ["a duration that is no number", /milliseconds, is NaN/, (e) => e.sleep("a", NaN)],
  ["a misspelled timeout", /timeoutMs/, (e) => e.wait("a", { timeout: 1 } as never)],
  ["a child with a key", /unique/, (e) => e.start("a", { uniqueKey: "a" })],
  ["a child's truncated result", /child "a" is unavailable/, async (e) => (await e.start("a", echo, "x".repeat(100_000), { queue: e.queue })).result()],
  ["a journal of too many entries", /limit of 2000 entries/, (e) => many(2001, (name) => e.sleep(name, 0))],
];
for (const [name, message, body] of mistakes) {
  test(`${name} makes a dead letter, even if the handler catches the error`, async (t) => {
    const { state, error } = await (await launch(t, routesOf((e) => body(e).catch(() => {})))).execution();
    assert.match(error, message);
    assert.equal(state, ExecutionState.DEAD);
  });
}

test("writes share calls and are resent, and a denied one fails the attempt although it is caught", async (t) => {
  const sizes: number[] = [];
  const faults: Interceptor = (next) => async (request) => {
    if (isMessage(request.message, RecordJournalRequestSchema) && sizes.push(request.message.items.length) === 3) {
      throw new ConnectError("no grant", Code.PermissionDenied);
    }
    const response = await next(request);
    if (isMessage(response.message, RecordJournalResponseSchema) && sizes.length === 1) {
      response.message.results[0] = create(RecordJournalResultSchema, { error: { code: "unavailable" } });
    }
    return response;
  };
  const body: Body = (e) => many(50, (name) => e.sleep(name, 0)).then(() => e.run("denied", () => 1)).catch(() => {});
  const job = await launchWith(t, connect(server.address, { interceptors: [faults] }), body);
  await eventually(async () => (await executionOf(job.id)).state === ExecutionState.RETRYING, () => "the attempt fails");
  assert.deepEqual([sizes, (await executionOf(job.id)).error], [[50, 1, 1], 'cannot record durable step "denied": no grant']);
});

test("a stopping worker records the function that has run, and starts no other", async (t) => {
  let isRunning = false;
  const job = await launchWith(t, connect(server.address), async (e, signal) => {
    await e.run("begun", () => new Promise<void>((resolve) => ((isRunning = true), signal.addEventListener("abort", () => resolve()))));
    await e.run("next", () => 1).catch(() => {});
  });
  await eventually(() => isRunning, () => "the function runs");
  await job.stopWorker();
  assert.deepEqual([await namesOf(job.id), (await executionOf(job.id)).state], [["begun"], ExecutionState.READY]);
});

test("a worker with the web client runs durable steps", async (t) => {
  const job = await launchWith(t, web.connect(`http://${server.address}`), async (e) => [await e.run("a", () => e.attempt), await e.wait("go")]);
  await eventually(async () => (await executionOf(job.id)).suspension !== undefined, () => "the job waits");
  await client.signalJob(job.id, "go");
  assert.deepEqual(await job.result(), [1, true]);
});

test("once inside a step uses the step's key", async (t) => {
  const db = new Sqlite(":memory:");
  t.after(() => db.close());
  db.exec(execFileSync(binary, ["outbox", "schema", "--database", "sqlite"], { encoding: "utf8" }));
  const effects: string[] = [];
  const job = await launch(t, routesOf((e) =>
    many(2, (name) => e.run(name, async (key) => {
      await Promise.resolve();
      sqlite.once(db, e, () => effects.push(name));
      assert.notEqual(e.attempt, 1, "the first attempt fails after its commit");
      return key;
    })),
  ));
  await server.advance(60_000);
  const { id } = await job.execution();
  const keys = ["n0", "n1"].map((name) => `step:${createHash("sha256").update(`${id}\0${name}`).digest("hex").slice(0, 32)}`);
  assert.deepEqual([await resultNow(job), effects.sort()], [keys, ["n0", "n1"]]);
  assert.deepEqual(db.prepare("SELECT id FROM carillon_once ORDER BY id").raw().all().flat(), keys.map((key) => `key/${key}`).sort());
});

test("a step's result that JSON would change is refused", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    await e.run("a", () => ({ at: new Date(0) }));
    // @ts-expect-error A bigint cannot be stored.
    void (1n satisfies Stored<bigint>);
  }));
  await assert.rejects(resultNow(job), /step "a".*result.at is an instance of Date, but arrives as a string; return plain JSON/);
});

test("an execution that a test has constructed points to the test server", async () => {
  await assert.rejects(new Execution(create(LeaseSchema)).run("a", () => assert.fail()), /use the server of \/testing/);
});
