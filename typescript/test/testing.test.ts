import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { after, durationFromMs, every, Worker } from "@carillon-scheduler/client";
import { startServer } from "@carillon-scheduler/client/testing";
import { eventually, quiet, startVirtualServer } from "./server.js";

const hour = 3_600_000;
const at = new Date("2030-05-01T00:00:00Z");
const server = await startVirtualServer({ at });
const { client } = server;

/** Returns a function that reports the virtual milliseconds since this call. */
async function stopwatch(): Promise<() => Promise<number>> {
  const began = (await server.now()).getTime();
  return async () => (await server.now()).getTime() - began;
}

test("advance runs each occurrence at its own time, and waits for slow handlers", async (t) => {
  assert.deepEqual(await server.now(), at);
  const elapsed = await stopwatch();
  const runs: number[] = [];
  await client.jobs.createJob({ job: { id: "hourly", queue: "hourly", schedule: every(hour) } });
  t.after(server.work({ queues: ["hourly"] }, () => setTimeout(50).then(async () => void runs.push(await elapsed()))));
  await server.advance(5 * hour);
  assert.deepEqual(runs, [1, 2, 3, 4, 5].map((n) => n * hour));
  await client.jobs.deleteJob({ id: "hourly" });
});

test("advance drains a backlog under a concurrency limit, and the jobs that handlers create", async (t) => {
  await client.queues.createQueue({ queue: { name: "chain", concurrency: 1 } });
  await client.jobs.batchCreateJobs({ items: Array.from({ length: 20 }, () => ({ job: { queue: "chain", payloadText: "parent" } })) });
  let children = 0;
  t.after(
    server.work({ queues: ["chain"] }, async (e) => {
      if (e.text() === "parent") {
        await client.jobs.createJob({ job: { queue: "chain", schedule: after(1000) } });
      } else {
        children++;
      }
    }),
  );
  await server.advance(1001);
  assert.equal(children, 20);
});

test("advance waits while attempts start, even if every snapshot of the queues looks the same", async (t) => {
  await client.jobs.batchCreateJobs({ items: Array.from({ length: 5 }, () => ({ job: { queue: "alike" } })) });
  await server.advance(1);
  const finishers: (() => void)[] = [];
  t.after(server.work({ queues: ["alike"], concurrency: 1 }, () => new Promise<void>((resolve) => finishers.push(resolve))));
  t.mock.method(client.queues, "listQueues", async () => {
    const next = Math.min(5, finishers.length + 1);
    finishers.at(-1)?.();
    await eventually(() => finishers.length === next, () => `attempt ${next} starts`);
    return { queues: [], nextPageToken: "" };
  });
  await server.advance(0);
  assert.equal(finishers.length, 5);
});

test("advance passes executions that a pause or a rate limit blocks", async (t) => {
  await client.queues.createQueue({ queue: { name: "slow", startRate: { starts: 1, per: durationFromMs(hour) } } });
  await client.jobs.batchCreateJobs({ items: Array.from({ length: 8 }, () => ({ job: { queue: "slow" } })) });
  const elapsed = await stopwatch();
  const hours: number[] = [];
  t.after(server.work({ queues: ["slow"] }, async () => void hours.push(Math.round((await elapsed()) / hour))));
  await server.advance(3.5 * hour);
  assert.deepEqual(hours, [0, 1, 2, 3]);
  await client.queues.updateQueue({ name: "slow", queue: { paused: true } });
  await server.advance(5 * hour);
  assert.equal(hours.length, 4);
});

test("a restarted server keeps its address, its jobs and its time", async () => {
  await client.jobs.createJob({ job: { id: "kept", schedule: after(2 * hour) } });
  await server.advance(hour);
  const before = await server.now();
  await server.restart();
  assert.deepEqual([await server.now(), (await client.jobs.getJob({ id: "kept" })).job?.id], [before, "kept"]);
});

test("advance waits for a worker that the test starts, and says when there is none or it has failed", async (t) => {
  const own = await startServer({ workerTimeoutMs: 200 });
  t.after(() => own.stop());
  await own.client.jobs.createJob({ job: { queue: "own" } });
  own.expectWorker("own");
  await assert.rejects(own.advance(1), /the workers are not done: 1 ready in queue own, which no worker is polling/);
  await assert.rejects(own.advance(-1), RangeError);

  await client.jobs.createJob({ job: { queue: "own" } });
  server.expectWorker("own");
  let runs = 0;
  const stop = new AbortController();
  const elapsed = await stopwatch();
  const due = eventually(async () => (await elapsed()) > 0, () => "advance has made the job due");
  const running = due.then(() => new Worker(client, { queues: ["own"] }, () => void runs++).run(stop.signal));
  await server.advance(1).finally(() => stop.abort());
  assert.equal(runs, 1);
  await running;

  await client.jobs.createJob({ job: { queue: "own" } });
  const stopRefused = server.work({ queues: ["own", "not a name"], logger: quiet }, () => {});
  await assert.rejects(server.advance(1), /queues/);
  await assert.rejects(stopRefused(), /queues/);
});

test("a server that cannot start says why", async () => {
  await assert.rejects(startServer({ binary: "./no-such-program" }), /put carillon on PATH or set CARILLON_BINARY/);
  await assert.rejects(startServer({ flags: ["--no-such-flag"] }), /exited with 2:\n.*no-such-flag/);
});

test("a queue with exact key limits tags the ids that the SDK generates, whatever the virtual time", async () => {
  await client.queues.createQueue({ queue: { name: "exact", exactKeyLimits: true } });
  const { id } = await client.jobs.createJob({ job: { queue: "exact", fairnessKey: "k" } });
  assert.match(id, /^\{k\}/);
});
