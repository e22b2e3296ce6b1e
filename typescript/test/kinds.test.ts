import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, every, JobFailed, Kind, ResultTruncated, route, Worker, type Middleware } from "@carillon-scheduler/client";
import { CreateOutcome, ExecutionState } from "@carillon-scheduler/client/v1";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;

interface Pair {
  a: number;
  b: number;
}

function parsePair(value: unknown): Pair {
  const { a, b = 0 } = value as Partial<Pair>;
  if (typeof a !== "number" || typeof b !== "number") {
    throw new Error("a and b must be numbers");
  }
  return { a, b };
}

const bytes = (text: string) => new TextEncoder().encode(text);

test("one declaration gives a job, a handler and a result", async (t) => {
  const add = new Kind<Pair, number>("add", { queue: "mixed", tenant: "acme", parse: parsePair });
  const ping = new Kind("ping", { queue: "mixed" });
  const plain = { kind: "", handler: () => "plain" };
  t.after(server.work({ queues: ["mixed"] }, route(add.handle(({ a, b }) => a + b), ping.handle(() => {}), plain)));
  const sum = await add.enqueue(client, { a: 1, b: 2 });
  const pong = await ping.enqueue(client);
  await client.jobs.createJob({ job: { id: "no-kind", queue: "mixed" } });
  await client.jobs.createJob({ job: { id: "no-payload", queue: "mixed", headers: { handler: "ping" } } });
  await server.advance(1);
  const three: number = await sum.result();
  assert.deepEqual([three, await pong.result(), await ping.result(client, "no-payload")], [3, undefined, undefined]);
  await assert.rejects(ping.result(client, "no-kind"), /the result of job no-kind is not JSON/);
  // @ts-expect-error The compiler checks the argument too.
  await assert.rejects(add.enqueue(client, { a: "1" }), /TypeError: invalid argument for kind "add": a and b must be numbers/);
});

test("a job has the kind's defaults, the caller's options and the conventions of every client", () => {
  const add = new Kind<Pair>("add", { queue: "sums", priority: 1, labels: { team: "a" }, headers: { x: "1" } });
  const job = add.job({ a: 1, b: 2 }, { queue: undefined, priority: 9, labels: { user: "b" }, headers: { handler: "no" }, debounceKey: "k" });
  assert.deepEqual(
    [job.queue, job.priority, job.labels, job.headers, job.contentType, job.payload, job.debounceKey, job.uniqueKey],
    ["sums", 9, { team: "a", user: "b" }, { x: "1", handler: "add" }, "application/json", bytes('{"a":1,"b":2}'), "add:k", ""],
  );
  assert.deepEqual(new Kind("ping").job().payload, bytes("{}"));
});

test("an argument that JSON would change is refused", () => {
  const loop: unknown[] = [];
  loop.push(loop);
  for (const value of [NaN, Infinity, 1n, new Map([[1, 2]]), new Set([1]), Promise.resolve(1), loop]) {
    assert.throws(() => new Kind<unknown>("any").job({ value }), /TypeError: invalid argument for kind "any"/);
  }
});

test("unique keys are scoped by kind, and an idempotency key repeats the receipt", async () => {
  const [a, b] = [new Kind("a", { queue: "unserved" }), new Kind("b", { queue: "unserved" })];
  const outcomes = [];
  for (const kind of [a, b, a]) {
    outcomes.push((await kind.enqueue(client, undefined, { uniqueKey: "user-7" })).receipt.outcome);
  }
  assert.deepEqual(outcomes, [CreateOutcome.CREATED, CreateOutcome.CREATED, CreateOutcome.EXISTS]);
  const enqueue = async () => (await a.enqueue(client, undefined, { idempotencyKey: "order-1" })).id;
  assert.equal(await enqueue(), await enqueue());
});

test("after createBefore, a repeated call gets its receipt but no job is created", async () => {
  const late = new Kind("late", { queue: "unserved" });
  const createBefore = new Date((await server.now()).getTime() + 1000);
  const enqueue = (idempotencyKey: string) => late.enqueue(client, undefined, { idempotencyKey, createBefore });
  const { id } = await enqueue("in-time");
  await server.advance(1000);
  assert.equal((await enqueue("in-time")).id, id);
  await assert.rejects(enqueue("too-late"), { code: Code.FailedPrecondition });
});

test("a retry option keeps the kind's other retry settings", () => {
  const kind = new Kind("once", { retry: { maxAttempts: 1, jitterThousandths: 500 } });
  const retry = { maxLost: 2, jitterThousandths: 0 };
  for (const merged of [kind.job(undefined, { retry }).retry, kind.step({ retry }).retry]) {
    assert.deepEqual([merged?.maxAttempts, merged?.maxLost, merged?.jitterThousandths], [1, 2, 0]);
  }
});

test("a kind without a retry policy follows its queue's", async (t) => {
  await client.queues.createQueue({ queue: { name: "twice", retry: { maxAttempts: 2 } } });
  const job = await new Kind("unknown", { queue: "twice" }).enqueue(client);
  t.after(server.work({ queues: ["twice"], logger: quiet }, route()));
  await server.advance(60_000);
  assert.equal((await client.waitForJob(job.id)).attempts.length, 2);
});

test("a payload that does not fit fails without a retry", async (t) => {
  const divide = new Kind<Pair, number>("divide", { parse: parsePair });
  t.after(server.work({ queues: ["unfit"], logger: quiet }, route(divide.handle(({ a, b }) => a / b))));
  const cases = [
    [{ payload: bytes('{"a":"x"}') }, /invalid payload for kind "divide": a and b must be numbers/],
    [{ payload: bytes("{") }, /invalid payload for kind "divide": .*JSON/],
    [{ payload: new Uint8Array([0x22, 0xff, 0x22]) }, /invalid payload for kind "divide": .*utf-8/],
    [{ payload: bytes("{}"), contentType: "application/protobuf" }, /want JSON, not application\/protobuf/],
    [{ payloadRef: "bucket/object" }, /want JSON, not a payload reference/],
  ] as const;
  for (const [fields, message] of cases) {
    const { id } = await client.jobs.createJob({ job: { queue: "unfit", headers: { handler: "divide" }, ...fields } });
    await server.advance(60_000);
    await assert.rejects(divide.result(client, id), (error) => {
      assert.ok(error instanceof JobFailed);
      assert.match(error.message, message);
      assert.deepEqual([error.execution.state, error.execution.attempts.length], [ExecutionState.DEAD, 1]);
      return true;
    });
  }
});

test("a result that cannot be encoded succeeds, and is reported as unavailable", async (t) => {
  const loop: unknown[] = [];
  loop.push(loop);
  const cases = [
    [Infinity, /JSON cannot represent Infinity/],
    [{ id: 1n }, /BigInt/],
    [loop, /circular/],
    [{ toJSON: () => assert.fail("x".repeat(501)) }, /: x{500}$/],
    [{ toJSON: () => assert.fail("€".repeat(167)) }, /: €{166}$/],
  ] as const;
  const pick = new Kind<number, unknown>("pick", { queue: "unencodable" });
  t.after(server.work({ queues: ["unencodable"], logger: quiet }, route(pick.handle((i) => cases[i]![0]))));
  for (const [i, [, message]] of cases.entries()) {
    const job = await pick.enqueue(client, i);
    await server.advance(1);
    await assert.rejects(job.result(), { name: "ResultUnavailable", message });
    const { state, result } = await client.waitForJob(job.id);
    assert.equal(state, ExecutionState.SUCCEEDED);
    assert.match(new TextDecoder().decode(result), /^\[carillon: result unavailable: .+\]$/);
  }
});

test("an unknown kind is retried until a worker knows it", async (t) => {
  const newer = new Kind<void, string>("constructor", { queue: "rolling" });
  const stopOlder = server.work({ queues: ["rolling"], logger: quiet }, route());
  const job = await newer.enqueue(client);
  await server.advance(1);
  await stopOlder();
  t.after(server.work({ queues: ["rolling"] }, route(newer.handle(() => "done"))));
  await server.advance(2000);
  assert.equal(await job.result(), "done");
  assert.equal((await client.waitForJob(job.id)).attempts[0]!.error, `no handler is named "constructor" (the job's header "handler")`);
});

test("a job waits for a newer worker only if its validator refuses nothing but unknown keys", async (t) => {
  const [zod, valibot, wrongType] = [{ code: "unrecognized_keys" }, { type: "strict_object", expected: "never" }, { code: "invalid_type" }];
  const parse = (issues: unknown) => assert.fail(Object.assign(new Error("refused"), { issues }));
  const newer = new Kind<object[]>("grown", { queue: "grown" });
  const stopOlder = server.work({ queues: ["grown"], logger: quiet, waitForUpgradeMs: 3_600_000 }, route(new Kind("grown", { parse }).handle(() => {})));
  const jobs = await Promise.all([[zod], [valibot], [zod, wrongType]].map((issues) => newer.enqueue(client, issues)));
  await server.advance(1);
  await stopOlder();
  t.after(server.work({ queues: ["grown"] }, route(newer.handle(() => {}))));
  await server.advance(600_000);
  const outcomes = await Promise.allSettled(jobs.map((job) => job.result()));
  assert.deepEqual(outcomes.map(({ status }) => status), ["fulfilled", "fulfilled", "rejected"]);
});

test("an oversized result succeeds, and is reported as truncated", async (t) => {
  const long = new Kind<number, string>("long", { queue: "long" });
  t.after(server.work({ queues: ["long"] }, route(long.handle((bytes) => "x".repeat(bytes - 2)))));
  const [fits, exceeds] = [await long.enqueue(client, 256 << 10), await long.enqueue(client, (256 << 10) + 1)];
  await server.advance(1);
  assert.equal((await fits.result()).length, (256 << 10) - 2);
  await assert.rejects(exceeds.result(), ResultTruncated);
});

test("middleware runs around every attempt, the first outermost, and sees a synchronous throw as a rejection", async () => {
  const seen: string[] = [];
  const note =
    (name: string): Middleware =>
    (next) =>
    (execution, signal) => {
      seen.push(`${name} before`);
      return next(execution, signal).finally(() => seen.push(`${name} after`));
    };
  const { id } = await new Kind("none", { queue: "wrapped" }).enqueue(client, undefined, { schedule: every(60_000), retry: { maxAttempts: 1 } });
  const stop = server.work({ queues: ["wrapped"], logger: quiet, middleware: [note("outer"), note("inner")] }, route());
  await server.advance(120_000);
  await stop();
  await client.jobs.deleteJob({ id });
  const attempt = ["outer before", "inner before", "inner after", "outer after"];
  assert.deepEqual(seen, [...attempt, ...attempt]);
});

test("mistakes in declarations are reported at once", () => {
  const ping = new Kind("ping").handle(() => {});
  assert.throws(() => new Kind(""), /a kind needs a name/);
  assert.throws(() => route(ping, ping), /kind "ping" has two handlers/);
  assert.throws(() => route(new Kind("ping") as never), /want \{ kind, handler \}/);
  assert.throws(() => new Worker(client, { queues: ["q"], middleware: [(() => {}) as never] }, route()), /middleware\[0\]/);
});
