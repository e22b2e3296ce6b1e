// What a job's handle refers to, and what a create reports when it may not have done what its caller meant.
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { Interceptor } from "@connectrpc/connect";
import { after, CarillonError, Code, connect, Kind, route } from "@carillon-scheduler/client/node";
import { sqlite } from "@carillon-scheduler/client/sql";
import { BatchCreateJobsResponseSchema, JobState } from "@carillon-scheduler/client/v1";
import Sqlite from "libsql";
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

for (const [queue, uniqueKey] of [
  ["default", "inbox"],
  ["outbox", "a key that is hashed: é"],
] as const) {
  test(`a handler cannot put a job with its own unique key into the outbox: ${uniqueKey}`, async (t) => {
    const db = new Sqlite(":memory:");
    t.after(() => db.close());
    db.exec("CREATE TABLE carillon_outbox (job, idempotency_key, sequence_key); BEGIN");
    const poll = new Kind<void, string>("poll", { queue: queue === "default" ? "" : queue, uniqueKey, retry: { maxAttempts: 1 } });
    const others = [{ uniqueKey: "other" }, { uniqueKey: "", debounceKey: uniqueKey }, { queue: "other" }, { tenant: "other" }];
    const handler = poll.handle(async () => {
      others.forEach((options) => sqlite.enqueue(db, poll.job(undefined, options)));
      const message = await poll.enqueue(client).then(String, (error: Error) => error.message);
      assert.throws(() => sqlite.enqueue(db, poll.job()), { name: "CarillonError", code: Code.FailedPrecondition, message });
      return message;
    });
    const job = await poll.enqueue(client);
    t.after(server.work({ queues: [queue], logger: quiet }, route(handler)));
    await server.advance(1000);
    assert.match(await job.result(), /throw a Snooze/);
    assert.equal(db.prepare("SELECT * FROM carillon_outbox").all().length, others.length);
  });
}

test("a batch that is aborted names what finds its jobs", async (t) => {
  const stop = new AbortController();
  const impatient = intercepted((next) => async (request) => {
    const response = await next(request);
    if (request.method.name === "BatchCreateJobs") {
      stop.abort();
      request.signal.throwIfAborted();
    }
    return response;
  });
  t.after(() => impatient.close());
  const jobs = [{ queue: "idle" }, { queue: "idle", debounceKey: "batch" }];
  const items = jobs.map((job) => ({ job }));
  const error: unknown = await impatient.jobs.batchCreateJobs({ items }, { signal: stop.signal }).catch((thrown: unknown) => thrown);
  assert.ok(error instanceof CarillonError && error.identities && error.message.includes("identities"));
  const again = error.identities.map(({ jobId, idempotencyKey }, i) => ({ job: { ...jobs[i], id: jobId }, idempotencyKey }));
  const { results } = await client.jobs.batchCreateJobs({ items: again, withDetails: true });
  const existed = results.map((result) => result.existed);
  assert.deepEqual(existed, [true, true]);
});

test("an item with an unknown outcome names what finds its job, and a refused one does not", async (t) => {
  const lossy = intercepted((next) => async (request) => {
    const response = await next(request);
    if (request.method.name === "BatchCreateJobs") {
      const results = ["unavailable", "invalid_argument"].map((code) => ({ result: { case: "error" as const, value: { code } } }));
      Object.assign(response.message, create(BatchCreateJobsResponseSchema, { results }));
    }
    return response;
  });
  t.after(() => lossy.close());
  const job = { queue: "idle" };
  const { results } = await lossy.jobs.batchCreateJobs({ items: [{ job }, { job }] });
  const [unknown, refused] = results.map(({ result }) => (result.case === "error" ? CarillonError.fromItem(result.value) : undefined));
  assert.ok(unknown?.jobId && unknown.message.includes(unknown.jobId) && refused && !refused.idempotencyKey);
  const items = [{ job: { ...job, id: unknown.jobId }, idempotencyKey: unknown.idempotencyKey }];
  assert.equal((await client.jobs.batchCreateJobs({ items, withDetails: true })).results[0]?.existed, true);
});

test("a job that starts paused runs when it is resumed", async (t) => {
  const kind = echo("paused");
  t.after(server.work({ queues: ["paused"], logger: quiet }, route(kind.handle((n) => n))));
  const job = await kind.enqueue(client, 1, { startPaused: true });
  await server.advance(1000);
  assert.equal((await client.jobs.getJob({ id: job.id })).job?.state, JobState.PAUSED);
  await client.jobs.resumeJob({ id: job.id });
  await server.advance(1000);
  assert.equal(await job.result(), 1);
});
