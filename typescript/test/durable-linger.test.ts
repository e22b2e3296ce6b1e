// Short waits stay in memory. The linger is as long as it can be, so that a handler that is suspended has certainly given it up.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { isMessage } from "@bufbuild/protobuf";
import type { Interceptor } from "@connectrpc/connect";
import { connect, durationFromMs, Worker, type JobOptions, type WorkerConfig } from "@carillon-scheduler/client/node";
import { AwaitJournalRequestSchema } from "@carillon-scheduler/client/v1";
import { client, day, gate, jump, launchWith, server, square, type Body } from "./durable-jobs.js";
import { eventually } from "./server.js";

async function linger(t: TestContext, body: Body, config: Partial<WorkerConfig> = {}, options: JobOptions = {}) {
  /** The wait of each poll, in whole seconds. */
  const polls: number[] = [];
  const observe: Interceptor = (next) => (request) => {
    if (isMessage(request.message, AwaitJournalRequestSchema)) {
      polls.push(Number(request.message.wait?.seconds ?? 0));
    }
    return next(request);
  };
  const other = connect(server.address, { interceptors: [observe] });
  const job = await launchWith(t, other, body, { lease: durationFromMs(day), ...options }, { lingerMs: 60_000, ...config });
  const lingers = () => eventually(() => polls.length > 0, () => "the handler lingers");
  const isSuspended = () => eventually(async () => (await job.execution()).suspension !== undefined, () => "a suspension", 30_000);
  return { ...job, polls, lingers, isSuspended };
}

const waiting: Body = (e) => e.wait("go").then(() => e.attempt);

test("a signal reaches a handler that lingers", async (t) => {
  const job = await linger(t, waiting);
  await job.lingers();
  await client.signalJob(job.id, "go");
  assert.equal(await job.result(), 1);
});

test("a short sleep ends while the handler lingers", async (t) => {
  const job = await linger(t, (e) => e.sleep("short", 1000).then(() => e.attempt));
  await job.lingers();
  await jump(1000);
  assert.equal(await job.result(), 1);
});

test("a short retry delay passes in memory", async (t) => {
  let calls = 0;
  const job = await linger(t, (e) => e.run("flaky", () => assert.equal(++calls, 3), { initialBackoffMs: 20 }).then(() => e.attempt));
  assert.equal(await job.result(), 1);
});

test("a handler is suspended when its linger has ended", async (t) => {
  await (await linger(t, waiting, { lingerMs: 50 })).isSuspended();
});

test("a handler does not linger for a long sleep", async (t) => {
  const job = await linger(t, (e) => e.sleep("long", 61_000));
  await job.isSuspended();
  assert.deepEqual(job.polls, []);
});

test("a linger leaves most of the attempt timeout to the steps", async (t) => {
  const job = await linger(t, waiting, {}, { attemptTimeout: durationFromMs(100_000) });
  await job.lingers();
  assert.ok(job.polls[0]! <= 25);
});

test("a handler in the only slot does not linger for its child", async (t) => {
  const job = await linger(t, async (e) => (await e.start("child", square, 3, { queue: e.queue })).result(), { concurrency: 1 });
  await job.isSuspended();
  assert.deepEqual(job.polls, []);
});

test("a handler gives up its slot when another job takes the last free one", async (t) => {
  const done = gate();
  t.after(done.open);
  const job = await linger(t, (e, signal) => (e.jobId === "other" ? done.opened : waiting(e, signal)), { concurrency: 2 });
  await job.lingers();
  await client.jobs.createJob({ job: { id: "other", queue: job.queue, headers: { handler: "parent" } } });
  await jump(1);
  await job.isSuspended();
});

test("a handler stops lingering when its worker stops", async (t) => {
  const job = await linger(t, waiting, { graceMs: day });
  await job.lingers();
  void job.stopWorker();
  await job.isSuspended();
});

test("lingerMs is at most a minute", () => {
  for (const lingerMs of [-1, 60_001, NaN]) {
    assert.throws(() => new Worker(client, { queues: ["q"], lingerMs }, () => {}), /lingerMs: want 0 to 60000/);
  }
});
