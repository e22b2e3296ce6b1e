import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { CarillonError, Code, connect, every, JobFailed, Kind, NonRetryable, route, Worker } from "@carillon-scheduler/client/node";
import type { CreateJobRequest } from "@carillon-scheduler/client/v1";
import { quiet, startServer } from "./server.js";

const server = await startServer();
const double = new Kind<number, number>("double", { queue: "doubles" });

function startWorker(t: TestContext): void {
  const stop = new AbortController();
  const handler = double.handle((n) => (n < 0 ? Promise.reject(new NonRetryable("negative")) : 2 * n));
  const working = new Worker(server.client, { queues: ["doubles"], logger: quiet }, route(handler)).run(stop.signal);
  t.after(() => (stop.abort(), working));
}

/** Connects through an interceptor, and records the calls that it passes on. */
function observed(t: TestContext, interceptor: Interceptor = (next) => next) {
  const methods: string[] = [];
  const creates: CreateJobRequest[] = [];
  const record: Interceptor = (next) => (request) => {
    if (request.method.name === "CreateJob") {
      creates.push(request.message as CreateJobRequest);
    }
    if (request.method.name !== "GetClock") {
      methods.push(request.method.name);
    }
    return interceptor(next)(request);
  };
  const client = connect(server.address, { interceptors: [record], onWarning: () => {} });
  t.after(() => client.close());
  return { client, methods, creates };
}

test("a result in the response needs no further request", async (t) => {
  startWorker(t);
  const { client, methods } = observed(t);
  assert.equal(await double.enqueueAndWait(client, 2, { idempotencyKey: "k" }), 4); // It has now ended, however slow the machine is.
  methods.length = 0;
  assert.equal(await double.enqueueAndWait(client, 2, { idempotencyKey: "k" }), 4);
  assert.deepEqual(methods, ["CreateJob"]);
  await assert.rejects(double.enqueueAndWait(client, -1), JobFailed);
  await assert.rejects(double.enqueueAndWait(client, 1, { schedule: every(60_000) }), { code: Code.InvalidArgument, notApplied: true });
});

test("after a lost response, the same job is created", async (t) => {
  startWorker(t);
  const { client, creates } = observed(t, (next) => async (request) => {
    const response = await next(request);
    if (request.method.name === "CreateJob" && creates.length === 1) {
      throw new ConnectError("lost", Code.Unavailable);
    }
    return response;
  });
  assert.equal(await double.enqueueAndWait(client, 3), 6);
  assert.deepEqual(creates, [creates[0], creates[0]]);
});

test("an aborted wait has the id with which it can continue", async (t) => {
  const stop = new AbortController();
  const { client } = observed(t, (next) => (request) => {
    if (request.method.name === "WaitJob") {
      stop.abort();
    }
    return next(request);
  });
  const error: unknown = await double.enqueueAndWait(client, 4, { signal: stop.signal }).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof CarillonError && error.jobId !== undefined && !error.notApplied);
  startWorker(t);
  assert.equal(await double.result(client, error.jobId), 8);
});

test("a repeated call does not get the result of another job with its id", async (t) => {
  startWorker(t);
  const first = () => double.enqueueAndWait(server.client, 1, { id: "reused", idempotencyKey: "first" });
  assert.equal(await first(), 2);
  await server.client.jobs.deleteJob({ id: "reused" });
  assert.equal(await double.enqueueAndWait(server.client, 10, { id: "reused", idempotencyKey: "second" }), 20);
  await assert.rejects(first(), { code: Code.NotFound, message: /another job now has its id/, notApplied: false });
});
