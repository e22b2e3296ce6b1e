import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import * as web from "@carillon-scheduler/client/web";
import {
  after,
  Code,
  connect,
  durationFromMs,
  stalenessMs,
  TimedOut,
  type Handler,
  type ServerWarning,
} from "@carillon-scheduler/client/node";
import { CreateOutcome, ExecutionState, Outcome, PayloadFormat, Reason } from "@carillon-scheduler/client/v1";
import { eventually, quiet, startServer } from "./server.js";

const server = await startServer();
const carillon = server.client;

const hour = 3_600_000;

/** Runs a worker on a queue for as long as body runs. */
async function withWorker<T>(queue: string, handler: Handler, body: () => Promise<T>): Promise<T> {
  const stop = server.work({ name: `${queue}-worker`, queues: [queue], logger: quiet }, handler);
  return body().finally(stop);
}

test("a JSON job without a schedule runs at once, and waitForJob returns its result", async () => {
  const { id } = await carillon.jobs.createJob({ job: { queue: "sums", payloadJson: JSON.stringify([1, 2]) } });
  const reverse: Handler = (e) => Promise.resolve(JSON.stringify(e.json<number[]>().reverse()));
  const execution = await withWorker("sums", reverse, () => carillon.waitForJob(id, { payloadFormat: PayloadFormat.JSON }));
  assert.deepEqual([execution.state, execution.resultJson], [ExecutionState.SUCCEEDED, "[2,1]"]);
  const { workers } = await carillon.activity.listWorkers({ queue: "sums" });
  assert.deepEqual(workers.map((w) => w.name), ["sums-worker"]);
});

test("a signal ends waitForJob", async () => {
  const { id } = await carillon.jobs.createJob({ job: { queue: "unserved" } });
  await assert.rejects(carillon.waitForJob(id, { signal: AbortSignal.timeout(100) }), { code: Code.Canceled });
});

test("the attempt timeout aborts the handler's signal and ends the attempt", async () => {
  const job = { queue: "hung", attemptTimeout: durationFromMs(1000), retry: { maxAttempts: 1 } };
  const { id } = await carillon.jobs.createJob({ job });
  let reason: unknown;
  const handler = new EventTarget();
  const aborted = once(handler, "aborted");
  const hang: Handler = async (_, signal) => {
    await once(signal, "abort");
    reason = signal.reason;
    handler.dispatchEvent(new Event("aborted"));
    signal.throwIfAborted();
  };
  // The server's timer may fire before the worker's, so the job's end alone must not stop the worker.
  const execution = await withWorker("hung", hang, () => aborted.then(() => carillon.waitForJob(id)));
  assert.ok(reason instanceof TimedOut, String(reason));
  assert.deepEqual([execution.state, execution.attempts[0]?.outcome], [ExecutionState.DEAD, Outcome.TIMED_OUT]);
});

test("unique and debounce keys find the pending job, and deleteJobs removes it", async () => {
  const job = { queue: "keyed", schedule: after(hour) };
  const outcomes: CreateOutcome[] = [];
  for (const key of [{ uniqueKey: "u" }, { uniqueKey: "u" }, { debounceKey: "d" }, { debounceKey: "d" }]) {
    outcomes.push((await carillon.jobs.createJob({ job: { ...job, ...key } })).outcome);
  }
  assert.deepEqual(outcomes, [CreateOutcome.CREATED, CreateOutcome.EXISTS, CreateOutcome.CREATED, CreateOutcome.REPLACED]);
  const { runs } = await carillon.activity.listUpcomingRuns({ queue: "keyed" });
  assert.equal(runs.length, 2);
  const { explanations } = await carillon.activity.explainJob({ id: runs[0]!.jobId });
  assert.equal(explanations[0]?.reason, Reason.NOT_DUE);
  const request = { filter: { queue: "keyed" }, requestId: "delete-keyed" };
  await eventually(
    async () => (await carillon.backlog.deleteJobs(request)).task?.finished === true,
    () => "the task has finished",
  );
  assert.deepEqual((await carillon.jobs.listJobs({ queue: "keyed" })).jobs, []);
});

test("warnings go to onWarning, over every transport", async () => {
  const seen: ServerWarning[] = [];
  const onWarning = (warning: ServerWarning): void => void seen.push(warning);
  const clients = [
    connect(server.address, { onWarning }),
    connect(server.address, { onWarning, protocol: "grpc" }),
    web.connect(server.address, { onWarning }),
  ];
  for (const client of clients) {
    await client.jobs.createJob({ job: { id: "..", schedule: after(hour) } });
    client.close();
  }
  assert.equal(seen.length, clients.length);
  assert.ok(seen.every((w) => w.code !== "" && w.message.includes("..")), JSON.stringify(seen));
});

test("by default each kind of warning is logged once", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  await carillon.jobs.createJob({ job: { id: ".", schedule: after(hour) } });
  await carillon.jobs.createJob({ job: { id: ".", schedule: after(hour) } });
  assert.equal(warn.mock.callCount(), 1);
});

test("a stale read reports its age and accepts a maximum", async () => {
  const { id } = await carillon.jobs.createJob({ job: { schedule: after(hour) } });
  const ages: (number | undefined)[] = [];
  const onHeader = (headers: Headers) => void ages.push(stalenessMs(headers));
  await carillon.jobs.getJob({ id }, { onHeader });
  await carillon.jobs.getJob({ id, maxStaleness: durationFromMs(1000) }, { onHeader });
  assert.deepEqual(ages, [undefined, 0]); // a single node is always current
  await assert.rejects(carillon.jobs.getJob({ id, maxStaleness: durationFromMs(25 * hour) }), { code: Code.InvalidArgument });
});
