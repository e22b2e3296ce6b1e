// Runs the handlers of the durable tests, each in a queue of its own, on one server with a virtual clock.
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { format } from "node:util";
import { durationFromMs, Kind, NonRetryable, route, Worker } from "@carillon-scheduler/client/node";
import type { Carillon, Execution, Handler, JobOptions, WorkerConfig } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import { echo } from "./durable-handlers.js";
import { quiet, startVirtualServer } from "./server.js";

export const server = await startVirtualServer();
export const { client } = server;
export const day = 86_400_000;
export const handlersUrl = new URL("./durable-handlers.js", import.meta.url);

export type Body = (e: Execution, signal: AbortSignal) => unknown;
export const parent = new Kind<void, unknown>("parent");
export const square = new Kind<number, number>("square");
export const routesOf = (body: Body) =>
  route(
    parent.handle((_, e, signal) => body(e, signal)),
    square.handle((n) => (n === 13 ? Promise.reject(new NonRetryable("unlucky")) : n * n)),
    echo.handle((text) => text.repeat(3)),
    { kind: "", handler: () => "plain text" },
  );

type Config = Partial<WorkerConfig> & { forceReplay?: boolean };
let queues = 0;

/** Creates a job in a queue of its own, which has a worker until the test ends, and runs it until it waits or ends. */
export async function launch(
  t: TestContext,
  handler: Handler,
  kind: Kind<void, unknown> = parent,
  { forceReplay, ...config }: Config = {},
  options: JobOptions = {},
) {
  const queue = `durable-${++queues}`;
  const warnings: string[] = [];
  const logger = { ...quiet, warn: (...args: unknown[]) => warnings.push(format(...args)) };
  t.after(server.work({ queues: [queue], logger, ...config }, handler, { forceReplay }));
  const job = await kind.enqueue(client, undefined, { queue, ...options });
  await server.advance(10);
  return { ...job, warnings, execution: () => executionOf(job.id) };
}

/** Creates a job for a worker that has another client, and makes it due. It does not wait for the handler. */
export async function launchWith(t: TestContext, other: Carillon, body: Body, options: JobOptions = {}, config: Config = {}) {
  const queue = `durable-${++queues}`;
  const stop = new AbortController();
  const ended = new Worker(other, { queues: [queue], logger: quiet, graceMs: 0, lingerMs: 0, ...config }, routesOf(body)).run(stop.signal);
  t.after(() => (stop.abort(), ended.finally(() => other.close())));
  const job = await parent.enqueue(client, undefined, { queue, ...options });
  await jump(1);
  return { ...job, queue, stopWorker: () => (stop.abort(), ended), execution: () => executionOf(job.id) };
}

export const jump = (ms: number) => client.cluster.advanceClock({ goal: { case: "by", value: durationFromMs(ms) } });
export const executionOf = async (jobId: string) => (await client.executions.listExecutions({ jobId })).executions[0]!;
export const journalOf = async (jobId: string) => (await client.journals.getJournal({ id: (await executionOf(jobId)).id })).entries;
export const namesOf = async (jobId: string) => (await journalOf(jobId)).map(({ name }) => name);

/** Returns the result of a job that must have ended by now. */
export async function resultNow(job: { id: string; result(): Promise<unknown> }): Promise<unknown> {
  const { state, error } = await executionOf(job.id);
  assert.equal(ExecutionState[state], "SUCCEEDED", error);
  return job.result();
}

/** Returns a promise, and the function that fulfils it. */
export function gate(): { opened: Promise<void>; open: () => void } {
  let open = () => {};
  const opened = new Promise<void>((resolve) => (open = resolve));
  return { opened, open };
}
