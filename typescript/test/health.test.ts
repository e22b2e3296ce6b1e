import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { writeFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import type { Worker as Thread } from "node:worker_threads";
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { connect, durationFromMs, isolate, Worker, type WorkerConfig } from "@carillon-scheduler/client/node";
import * as web from "@carillon-scheduler/client/web";
import { expectProbe, probeOf } from "./probe.js";
import { Queue } from "./queue.js";
import { eventually, quiet, startVirtualServer } from "./server.js";
import unruly from "./unruly.js";

const server = await startVirtualServer();
const healthAddress = "127.0.0.1:0";
const failsWithSecret = 'throw new Error("the password hunter2 is refused");';

/** Returns a queue whose workers have a client of their own. */
function queueWith(t: TestContext, ...interceptors: Interceptor[]): Queue {
  return new Queue(t, { address: server.address, client: connect(server.address, { interceptors }) });
}

test("the probe is served while the worker runs, also during a graceful stop", async (t) => {
  const q = new Queue(t, server);
  await q.add("block");
  const worker = q.spawn({ mode: "process", concurrency: 1, graceMs: 600_000 }, { CARILLON_HEALTH_ADDRESS: healthAddress });
  const url = await probeOf(q);
  await q.blocked();
  await expectProbe(url, 200, /^ok\n$/);
  assert.equal((await fetch(`${url}?verbose`, { method: "HEAD" })).status, 200);
  assert.equal((await fetch(url, { method: "POST" })).status, 405);
  assert.equal((await fetch(new URL("/", url))).status, 404);
  process.kill(worker.pid, "SIGTERM");
  await q.logs(/stopping/);
  assert.equal((await fetch(url)).status, 200);
  q.unblock();
  assert.deepEqual(await worker.ended, [0, null]);
});

test("a worker is healthy from its start to its end, also while the server is down", async (t) => {
  const own = await startVirtualServer();
  let hasFailedToClaim = false;
  const logger = { ...quiet, warn: (message: string) => (hasFailedToClaim ||= message.startsWith("claim failed")) };
  const worker = new Worker(own.client, { queues: ["mail"], logger }, unruly);
  assert.equal(worker.healthProblem(), "the worker has not started");
  const stop = new AbortController();
  t.after(() => stop.abort());
  await own.kill();
  const ended = worker.run(stop.signal);
  await eventually(() => hasFailedToClaim, () => "a claim has failed");
  assert.equal(worker.healthProblem(), undefined);
  await own.restart();
  stop.abort();
  assert.equal(worker.healthProblem(), undefined);
  await ended;
  assert.equal(worker.healthProblem(), "the worker has stopped");
});

test("the probe responds while the event loop is blocked, and fails after maxBlockedMs", async (t) => {
  const [brief, long] = [new Queue(t, server), new Queue(t, server)];
  for (const [q, maxBlockedMs] of [[brief, 600_000], [long, 1000]] as const) {
    await q.add("block");
    q.spawn({ healthAddress, maxBlockedMs, maxStuck: -1 });
    await q.blocked();
  }
  await expectProbe(await probeOf(long), 503, /the event loop has been blocked for \d+ s/);
  assert.equal((await fetch(await probeOf(brief))).status, 200);
  long.unblock();
  await expectProbe(await probeOf(long), 200, /ok/);
});

test("the probe fails while every slot is held by a handler that ignores its timeout", async (t) => {
  const q = new Queue(t, server);
  const ends: (() => void)[] = [];
  t.after(() => ends.forEach((end) => end()));
  void q.work(() => new Promise((resolve) => ends.push(resolve)), { healthAddress, concurrency: 2, stuckAfterMs: 1, maxStuck: -1 });
  const url = await probeOf(q);
  await q.add("hang", { attemptTimeout: durationFromMs(1000) });
  await q.add("hang", { attemptTimeout: durationFromMs(1000) });
  await expectProbe(url, 503, /^2 of the worker's handlers cannot be stopped/);
  ends[0]!();
  await expectProbe(url, 200, /ok/);
});

test("the probe fails while no process can be started", async (t) => {
  const q = new Queue(t, server);
  const module = `${q.dir}/tasks.mjs`;
  const install = () => writeFileSync(module, "export default () => {};");
  install();
  void q.work(isolate(module, { maxJobs: 1 }), { healthAddress });
  const url = await probeOf(q);
  await q.run("any");
  writeFileSync(module, failsWithSecret);
  await q.reaches(await q.add("any"), "DEAD");
  await expectProbe(url, 503, /^isolate cannot start a process or thread; see the worker's log\n$/);
  install();
  await q.run("any");
  await expectProbe(url, 200, /ok/);
});

test("the health of a worker that cannot load its module does not quote the module's error", async (t) => {
  const module = `${new Queue(t, server).dir}/tasks.mjs`;
  writeFileSync(module, failsWithSecret);
  const worker = new Worker(server.client, { queues: ["mail"], logger: quiet }, isolate(module));
  await assert.rejects(worker.run(new AbortController().signal), /hunter2/);
  assert.equal(worker.healthProblem(), "the worker has failed: Error; see the worker's log");
});

test("the probe fails when the server refuses the worker, while its last handler still runs", async (t) => {
  let isRevoked = false;
  const q = queueWith(t, (next) => (request) => {
    const refusal = new ConnectError("the token is revoked", Code.Unauthenticated, { "content-type": "application/json" });
    return isRevoked && request.method.name === "Claim" ? Promise.reject(refusal) : next(request);
  });
  let end: (() => void) | undefined;
  t.after(() => end?.());
  const ended = q.work(() => new Promise((resolve) => (end = resolve)), { healthAddress, graceMs: 600_000, waitMs: 100 });
  const url = await probeOf(q);
  await q.add("wait");
  await eventually(() => end !== undefined, () => "the handler runs");
  isRevoked = true;
  await expectProbe(url, 503, /cannot claim jobs: .*the token is revoked/);
  end!();
  await assert.rejects(ended, /revoked/);
  await assert.rejects(fetch(url));
});

test("the probe fails when a claim outlasts its timeouts", async (t) => {
  let resume: (() => void) | undefined;
  t.after(() => resume?.());
  const q = queueWith(t, (next) => async (request) => {
    if (request.method.name === "Claim" && !resume) {
      await new Promise<void>((resolve) => (resume = resolve));
    }
    return next(request);
  });
  void q.work(unruly, { healthAddress, maxBlockedMs: 600_000 });
  const url = await probeOf(q);
  await eventually(() => resume !== undefined, () => "a claim hangs");
  const [now, began] = [performance.now.bind(performance), performance.now()];
  const fast = t.mock.method(performance, "now", () => began + (now() - began) * 40);
  await expectProbe(url, 503, /the claim loop is stuck/, 40 * 120_000);
  fast.mock.restore();
});

test("the probe fails when the lease thread has died", async (t) => {
  const threads: Thread[] = [];
  const note = (message: unknown) => threads.push((message as { worker: Thread }).worker);
  subscribe("worker_threads", note);
  t.after(() => unsubscribe("worker_threads", note));
  const q = queueWith(t);
  void q.work(unruly, { healthAddress });
  await q.run("identity");
  await threads.at(-1)!.terminate();
  await expectProbe(await probeOf(q), 503, /the lease thread has failed/);
});

test("workers of one process share an address, and another process cannot have it", async (t) => {
  const [first, second, other] = [new Queue(t, server), new Queue(t, server), new Queue(t, server)];
  void first.work(unruly, { healthAddress });
  void second.work(unruly, { healthAddress });
  const url = await probeOf(first);
  assert.equal(await probeOf(second), url);
  assert.deepEqual(await other.spawn({ healthAddress: new URL(url).host }).ended, [1, null]);
  assert.match(other.log, /healthAddress: cannot listen on 127\.0\.0\.1:\d+: .*EADDRINUSE/);
});

test("an address that cannot be used is refused", async () => {
  const worker = (config: Partial<WorkerConfig>, client = server.client) => new Worker(client, { queues: ["mail"], ...config }, unruly);
  for (const healthAddress of ["8081", "127.0.0.1", "127.0.0.1:65536", "http://127.0.0.1:8081"]) {
    await assert.rejects(worker({ healthAddress }).run(AbortSignal.abort()), /^RangeError: healthAddress: want host:port/);
  }
  assert.throws(() => worker({ healthAddress: 8081 as never }), /healthAddress: want text/);
  assert.throws(() => worker({ healthAddress }, web.connect(server.address)), /healthAddress: want a client from connect of \/node/);
});
