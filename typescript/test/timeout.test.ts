import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { connect, durationFromMs, Worker, type Handler } from "@carillon-scheduler/client/node";
import { ExecutionState, Outcome } from "@carillon-scheduler/client/v1";
import { eventually, quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;

/** Runs a job whose first attempt ends only when the server's clock is well past its timeout, and returns its attempts. */
async function outliveTimeout(queue: string, enforce: boolean) {
  const job = { queue, attemptTimeout: durationFromMs(1000), lease: durationFromMs(60_000), retry: { maxAttempts: 2 } };
  const { id } = await client.jobs.createJob({ job });
  const advance = (ms: number) => client.cluster.advanceClock({ goal: { case: "by", value: durationFromMs(ms) } });
  await advance(1);

  let heartbeats = 0;
  const carillon = connect(server.address, {
    interceptors: [(next) => (request) => next(request).finally(() => (heartbeats += Number(request.method.name === "Heartbeat")))],
  });
  const warnings: unknown[] = [];
  const stop = new AbortController();
  let started = 0;
  let stateMeanwhile: ExecutionState | undefined;
  const handler: Handler = async (execution, signal) => {
    if (++started > 1) {
      return;
    }
    if (enforce) {
      execution.enforceTimeout();
    }
    await once(signal, "abort");
    await eventually(() => !enforce || heartbeats > 0, () => "the server knows that the worker enforces the timeout");
    await advance(10_000);
    stateMeanwhile = (await client.executions.getExecution({ id: execution.id })).execution!.state;
    throw new Error("the program was killed");
  };
  const logger = { ...quiet, warn: (message: unknown) => warnings.push(message) };
  const running = new Worker(carillon, { queues: [queue], concurrency: 1, logger }, handler).run(stop.signal);
  try {
    await eventually(() => warnings.length > 0, () => "the first attempt has ended");
    server.expectWorker(queue);
    await server.advance(5000);
    return { attempts: (await client.waitForJob(id)).attempts, stateMeanwhile, warnings };
  } finally {
    stop.abort();
    await running;
    carillon.close();
  }
}

test("with enforceTimeout, the retry waits for the handler, whose error is stored", async () => {
  const { attempts, stateMeanwhile } = await outliveTimeout("enforced", true);
  assert.equal(stateMeanwhile, ExecutionState.LEASED);
  assert.deepEqual(attempts.map((attempt) => attempt.outcome), [Outcome.TIMED_OUT, Outcome.SUCCEEDED]);
  assert.equal(attempts[0]!.error, "attempt timed out after 1s: the program was killed");
});

test("without it, the server ends the attempt at the timeout, and the late report causes no warning", async () => {
  const { attempts, stateMeanwhile, warnings } = await outliveTimeout("unenforced", false);
  assert.equal(stateMeanwhile, ExecutionState.READY);
  assert.deepEqual(attempts.map((attempt) => attempt.outcome), [Outcome.TIMED_OUT, Outcome.SUCCEEDED]);
  assert.doesNotMatch(attempts[0]!.error, /killed/);
  assert.deepEqual(warnings, ["attempt failed"]);
});
