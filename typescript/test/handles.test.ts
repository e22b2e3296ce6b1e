// What a job's handle refers to, and what a create reports when it may not have done what its caller meant.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Interceptor } from "@connectrpc/connect";
import { after, CarillonError, Code, connect, Kind, route } from "@carillon-scheduler/client/node";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;
const echo = (queue: string) => new Kind<number, number>("echo", { queue });

function intercepted(interceptor: Interceptor) {
  return connect(server.address, { interceptors: [interceptor], onWarning: () => {} });
}

test("a handle does not reach a later job with its id", async () => {
  const options = { id: "report", schedule: after(3_600_000) };
  const first = await echo("idle").enqueue(client, 1, options);
  await client.jobs.deleteJob({ id: first.id });
  await echo("idle").enqueue(client, 2, options);
  const reused = { code: Code.NotFound, message: /another job now has its id/ };
  await assert.rejects(first.result(), reused);
  await assert.rejects(client.signalJob(first.id, "go", 1, { incarnation: first.receipt.incarnation }), reused);
});

test("a result follows the replacement of a debounced job", async (t) => {
  const kind = echo("debounced");
  const first = await kind.enqueue(client, 1, { debounceKey: "index" });
  await server.advance(1000); // A job that is due is replaced by one with another id.
  assert.notEqual((await kind.enqueue(client, 2, { debounceKey: "index" })).id, first.id);
  t.after(server.work({ queues: ["debounced"], logger: quiet }, route(kind.handle((n) => n))));
  await server.advance(1000);
  assert.equal(await first.result(), 2);
});

test("a result that the caller may not read is denied", async (t) => {
  const kind = echo("secret");
  t.after(server.work({ queues: ["secret"], logger: quiet }, route(kind.handle((n) => n))));
  const job = await kind.enqueue(client, 1);
  await server.advance(1000);
  const redacting = intercepted((next) => async (request) => {
    const response = await next(request);
    const { execution = {} } = response.message as { execution?: object };
    Object.assign(execution, { result: new Uint8Array(), redacted: true });
    return response;
  });
  t.after(() => redacting.close());
  await assert.rejects(kind.result(redacting, job.id), { code: Code.PermissionDenied, message: /--read-payloads/ });
});

test("a create that is aborted names what finds its job", async (t) => {
  const stop = new AbortController();
  const impatient = intercepted((next) => async (request) => {
    const response = await next(request);
    if (request.method.name === "CreateJob") {
      stop.abort();
      request.signal.throwIfAborted();
    }
    return response;
  });
  t.after(() => impatient.close());
  const kind = echo("idle");
  const error: unknown = await kind.enqueueAndWait(impatient, 1, { signal: stop.signal }).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof CarillonError && error.jobId && error.idempotencyKey && error.message.includes(error.jobId));
  const { job } = await client.jobs.getJob({ id: error.jobId });
  const again = await kind.enqueue(client, 1, { id: error.jobId, idempotencyKey: error.idempotencyKey });
  assert.equal(again.receipt.incarnation, job?.incarnation);
});

test("a handler cannot enqueue a job with its own unique key", async (t) => {
  const poll = new Kind<void, string[]>("poll", { queue: "polls", uniqueKey: "inbox" });
  const handler = poll.handle(async () => {
    const single = await poll.enqueue(client).then(({ id }) => id, String);
    const { results } = await client.jobs.batchCreateJobs({ items: [{ job: poll.job() }] });
    return [single, ...results.map(({ result }) => (result.case === "error" ? result.value.message : ""))];
  });
  const job = await poll.enqueue(client);
  assert.equal((await poll.enqueue(client)).id, job.id);
  t.after(server.work({ queues: ["polls"], logger: quiet }, route(handler)));
  await server.advance(1000);
  const namesSnooze = (await job.result()).map((message) => message.includes("throw a Snooze"));
  assert.deepEqual(namesSnooze, [true, true]);
});
