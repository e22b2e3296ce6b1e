// What a worker reports about handlers that fail, hang or do not fit their jobs.
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, durationFromMs, isolate, resultOf, ResultUnavailable, Worker, type Handler } from "@carillon-scheduler/client/node";
import { Outcome } from "@carillon-scheduler/client/v1";
import { Queue } from "./queue.js";
import { eventually, freePort, quiet, startVirtualServer } from "./server.js";
import unruly from "./unruly.js";

const server = await startVirtualServer();
const url = new URL("./unruly.js", import.meta.url);
const handlers = Object.entries({ "the event loop": unruly, "a process": isolate(url), "a thread": isolate(url, { mode: "thread" }) });
const attemptTimeout = durationFromMs(1000);
const retry = { maxAttempts: 2 };

for (const [place, handler] of handlers) {
  test(`outcomes, checkpoints, logs and stack traces arrive from ${place}`, async (t) => {
    const q = new Queue(t, server);
    void q.work(handler, { captureLogs: true });
    assert.equal((await q.reaches(await q.add("fatal", { retry }), "DEAD")).error, "outer: inner");
    assert.match(q.log, /at fatal .*unruly\.js[^]*caused by: /);
    await q.reaches(await q.add("any"), "DEAD");
    assert.match(q.log, /including: Error: no mirror responds/);

    const snoozed = await q.add("snooze");
    await eventually(async () => (await q.get(snoozed)).attempts[0]?.outcome === Outcome.SNOOZED, () => "it is snoozed");

    const id = await q.add("resume", { retry });
    await eventually(async () => (await q.advance(1), Buffer.from((await q.get(id)).result).toString() === '"half"'), () => "it has resumed");
    const logs = await server.client.executions.getExecutionLogs({ id, attempt: 1 });
    assert.match(JSON.stringify(logs, (_, value: unknown) => (typeof value === "bigint" ? 0 : value)), /first half n=1.*at resume .*unruly\.js/);

    const unencodable = await q.reaches(await q.add("bigint"), "SUCCEEDED");
    assert.throws(() => resultOf(unencodable), ResultUnavailable);
    assert.match(q.log, /result unavailable/);
  });

  test(`an unknown kind in ${place} waits for a newer worker, with one warning`, async (t) => {
    const q = new Queue(t, server);
    void q.work(handler, { concurrency: 1, leaseMs: 600_000, waitForUpgradeMs: 60_000 });
    const id = await q.add("new");
    await q.reaches(id, "RETRYING");
    await q.advance(61_000);
    assert.match((await q.reaches(id, "DEAD")).error, /no handler is named "new"/);
    assert.equal(q.log.match(/waits for a newer worker/g)?.length, 1);
  });
}

test("an unknown kind is logged as a failure once it uses attempts", async (t) => {
  const q = new Queue(t, server);
  void q.work(unruly, { leaseMs: 86_400_000, waitForUpgradeMs: 1000 });
  const id = await q.add("new", { retry });
  await q.reaches(id, "RETRYING");
  assert.doesNotMatch(q.log, /attempt failed/);
  await eventually(async () => (await q.advance(5000), /attempt failed[^}]*attempt: 2/.test(q.log)), () => q.log);
});

test("a plain handler that returns an object succeeds without a result", async (t) => {
  const q = new Queue(t, server);
  void q.work((() => ({ done: true })) as unknown as Handler);
  const execution = await q.reaches(await q.add("any"), "SUCCEEDED");
  assert.throws(() => resultOf(execution), /unavailable: a handler returns a string/);
});

test("a worker warns if every slot waits for a result, but not if one slot waits for many", async (t) => {
  const spare = new Queue(t, server);
  const { id } = await server.client.jobs.createJob({ job: { queue: "unserved" } });
  void spare.work(async (_, signal) => void (await Promise.all([1, 2].map(() => server.client.waitForJob(id, { signal })))), { concurrency: 2 });
  await spare.reaches(await spare.add("any"), "LEASED");
  const queues = [];
  for (const [, handler] of handlers) {
    const q = new Queue(t, server);
    void q.work(handler, { concurrency: 1 });
    await q.add("awaitChild", {}, server.address);
    queues.push(q);
  }
  await Promise.all(queues.map((q) => q.logs(/every slot is waiting for the result of another job/)));
  assert.equal(spare.log, "");
});

test("a stuck handler counts until it returns, and maxStuck of them end the worker", async (t) => {
  const q = new Queue(t, server);
  let finish = () => {};
  const ended = q.work(() => new Promise<void>((resolve) => (finish = resolve)), { maxStuck: 2, stuckAfterMs: 1, leaseMs: 1000 });
  await q.add("first", { attemptTimeout });
  await q.logs(/cannot be stopped[^}]*task: 'first'/);
  finish();
  const id = await q.add("cancelled");
  await q.reaches(id, "LEASED");
  await q.expectRenewals(id);
  await server.client.executions.cancelExecution({ id });
  await q.logs(/task: 'cancelled'[^}]*stuck: 1/);
  await q.add("last", { attemptTimeout });
  await assert.rejects(ended, /2 of the worker's handlers cannot be stopped/);
});

test("with maxStuck -1, the worker outlasts a stuck handler", async (t) => {
  const q = new Queue(t, server);
  void q.work(() => q.logs(/cannot be stopped/), { concurrency: 1, maxStuck: -1, stuckAfterMs: 1 });
  await q.add("any", { attemptTimeout });
  await q.logs(/cannot be stopped/);
  await q.reaches(await q.add("any"), "SUCCEEDED");
});

for (const kind of ["hang", "readPipe"]) {
  test(`the process exits although a handler is stuck: ${kind}`, async (t) => {
    const q = new Queue(t, server);
    await q.add(kind, { attemptTimeout });
    assert.notEqual((await q.spawn({ concurrency: 1, stuckAfterMs: 1 }).ended)[0], 0);
    assert.match(q.log, /handlers cannot be stopped/);
  });
}

test("the options have limits", () => {
  const limits = {
    maxBlockedMs: [1000, 2 ** 31 - 1],
    maxStuck: [1, 10],
    prefetch: [0, 1000],
    stuckAfterMs: [1, 2 ** 31 - 1],
    waitForUpgradeMs: [0, 604_800_000],
  } as const;
  for (const [option, [least, most]] of Object.entries(limits)) {
    const make = (value: number) => new Worker(server.client, { queues: ["q"], [option]: value }, () => {});
    [least, most].forEach(make);
    [least - 1, most + 1].forEach((value) => assert.throws(() => make(value), new RegExp(`RangeError: ${option}: `)));
  }
});

test("a worker does not warn if its second address works", async (t) => {
  const client = connect(`127.0.0.1:${await freePort()},${server.address}`);
  t.after(() => client.close());
  const warnings: string[] = [];
  const stop = new AbortController();
  const logger = { ...quiet, warn: (message: string) => void warnings.push(message) };
  await server.client.jobs.createJob({ job: { queue: "second-address" } });
  const working = new Worker(client, { queues: ["second-address"], logger }, () => stop.abort()).run(stop.signal);
  await eventually(async () => (await server.advance(1000), stop.signal.aborted), () => "the job has run");
  await working;
  assert.deepEqual(warnings, []);
});
