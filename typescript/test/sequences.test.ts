import assert from "node:assert/strict";
import { test } from "node:test";
import { isMessage, toBinary } from "@bufbuild/protobuf";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { CarillonError, connect, Kind, NonRetryable, route } from "@carillon-scheduler/client/node";
import { sqlite } from "@carillon-scheduler/client/sql";
import { BatchCreateJobsRequestSchema, ExecutionState, SequenceOnFailure } from "@carillon-scheduler/client/v1";
import Database from "libsql";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;

test("jobs of different kinds run in order, until a dead letter blocks them", async (t) => {
  const defaults = { queue: "ledger", sequenceKey: "ada" };
  const [post, fail] = [new Kind<number>("post", defaults), new Kind("fail", defaults)];
  await post.enqueue(client, 1, { priority: 0 });
  await fail.enqueue(client, undefined, { sequenceOnFailure: SequenceOnFailure.CONTINUE });
  await post.enqueue(client, 2, { priority: 9 });
  const head = await fail.enqueue(client);
  const last = await post.enqueue(client, 3);
  const posted: number[] = [];
  const handler = route(post.handle((n) => void posted.push(n)), fail.handle(() => Promise.reject(new NonRetryable("no"))));
  t.after(server.work({ queues: ["ledger"], concurrency: 5, logger: quiet }, handler));
  await server.advance(1);
  await assert.rejects(head.result(), /ended as dead/);
  const { finished, execution } = await client.activity.waitJob({ id: last.id, wait: {} });
  assert.deepEqual([posted, finished, execution?.state, execution?.blockedBy], [[1, 2], false, ExecutionState.BLOCKED, head.id]);
  await Promise.all([last.result(), client.jobs.deleteJob({ id: head.id }).then(() => server.advance(1))]);
  assert.deepEqual(posted, [1, 2, 3]);
});

/** Acts as a proxy that refuses large batches. */
const limitSize = (limit: number): Interceptor => (next) => (request) => {
  const { message } = request;
  const isLarge = isMessage(message, BatchCreateJobsRequestSchema) && toBinary(BatchCreateJobsRequestSchema, message).length > limit;
  return isLarge ? Promise.reject(new ConnectError("HTTP 413")) : next(request);
};

for (const [tenant, limit, fault, requestId] of [
  ["whole", Infinity, { priority: 10 }, ""],
  ["split", 2500, { priority: 10 }, ""],
  ["oversized", 2500, { payloadText: "x".repeat(3000) }, ""],
  ["keyless", 2500, { priority: 10 }, "request"],
] as const) {
  test(`no job overtakes a refused job of its sequence: ${tenant} batch`, async (t) => {
    const proxied = connect(server.address, { interceptors: [limitSize(limit)] });
    t.after(() => proxied.close());
    const jobs = [{}, fault, {}, { sequenceKey: "b" }, { queue: "other" }, { sequenceKey: "" }, { queue: "default" }, {}];
    const items = jobs.map((job) => ({ job: { tenant, sequenceKey: "a", payloadText: "x".repeat(1000), ...job } }));
    const { results } = await proxied.jobs.batchCreateJobs({ items, requestId });
    const errors = results.map(({ result }) => (result.case === "error" ? result.value : undefined));
    const refused = "failed_precondition";
    assert.deepEqual(errors.map((error) => error?.code ?? "ok"), ["ok", "invalid_argument", refused, "ok", "ok", "ok", refused, refused]);
    assert.equal(CarillonError.fromItem(errors[2]!).violations[0]?.field, "sequence_key");
    assert.equal((await client.jobs.listJobs({ tenant })).jobs.length, 4);
  });
}

test("the refusal of one call does not fail a concurrent call in the same sequence", async () => {
  const kind = new Kind("any", { queue: "concurrent", sequenceKey: "a" });
  const outcomes = await Promise.allSettled([1, 10, 1].map((priority) => kind.enqueue(client, undefined, { priority })));
  assert.deepEqual(outcomes.map(({ status }) => status), ["fulfilled", "rejected", "fulfilled"]);
});

test("an outbox row has the job's sequence key, and its steps in the form of REST", async (t) => {
  const db = new Database(":memory:");
  t.after(() => db.close());
  db.exec("CREATE TABLE carillon_outbox (job, idempotency_key, sequence_key); BEGIN");
  assert.throws(() => sqlite.enqueue(db, { sequenceKey: "a" }, { sequenceKey: "b" }), /differs from the job's own/);
  assert.throws(() => sqlite.enqueue(db, { sequenceKey: "a".repeat(129) }), /at most 128 bytes/);
  const payloadJson = '{"n":12345678901234567890}';
  sqlite.enqueue(db, { queue: "outbox", sequenceKey: "a", steps: [{ name: "only", payloadJson }] });
  const row = db.prepare("SELECT * FROM carillon_outbox").get() as { job: string; sequence_key: string };
  assert.equal(row.sequence_key, "a");

  const response = await fetch(`http://${server.address}/v1/jobs`, { method: "POST", headers: { "Content-Type": "application/json" }, body: row.job });
  assert.ok(response.ok, await response.text());
  const payloads: string[] = [];
  t.after(server.work({ queues: ["outbox"] }, (execution) => void payloads.push(execution.text())));
  await server.advance(1);
  assert.deepEqual(payloads, [payloadJson]);
});
