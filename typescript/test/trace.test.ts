import assert from "node:assert/strict";
import { after, test } from "node:test";
import { cron, isolate, Kind } from "@carillon-scheduler/client/node";
import { context, createTraceState, trace } from "@opentelemetry/api";
import { tracing } from "../examples/tracing.js";
import { outboxRow } from "../src/sql-outbox.js";
import { Collector } from "./collector.js";
import { Queue } from "./queue.js";
import { startServer } from "./server.js";

const server = await startServer();
const collector = await Collector.start({ after });
process.env.COLLECTOR = collector.host;
const { provider } = await import("./trace-setup.js");
const { default: handler, parent, record } = await import("./trace-handlers.js");
const url = new URL("./trace-handlers.js", import.meta.url);

/** Calls a function inside a new span, and returns the span's ids. */
function inSpan(fn: () => unknown): Promise<{ traceId: string; spanId: string }> {
  return trace.getTracer("test").startActiveSpan("request", async (span) => {
    await fn();
    return span.spanContext();
  });
}

async function headersOf(id: string): Promise<Record<string, string>> {
  return (await server.client.jobs.getJob({ id })).job!.headers;
}

for (const mode of [undefined, "process", "thread"] as const) {
  const where = mode ? `a ${mode}` : "the worker";
  // A child that is replaced must export its spans first.
  const newHandler = () => (mode ? isolate(url, { mode, maxJobs: 1 }) : handler);

  test(`a trace continues in a handler and in its child job, in ${where}`, async (t) => {
    const q = new Queue(t, server);
    void q.work(newHandler(), { concurrency: 1 });
    for (const kind of [record, parent]) {
      const name = `${kind.name} in ${where}`;
      const request = await inSpan(async () => (await kind.enqueue(server.client, name, { queue: q.name })).result());
      await provider.forceFlush();
      const { traceId, parentSpanId } = await collector.span(name);
      assert.deepEqual([traceId, parentSpanId], [request.traceId, request.spanId]);
    }
  });

  test(`the span of a middleware is the parent of the handler's, in ${where}`, async (t) => {
    const q = new Queue(t, server);
    void q.work(newHandler(), { middleware: [tracing] });
    const request = await inSpan(async () => (await record.enqueue(server.client, q.name, { queue: q.name })).result());
    await provider.forceFlush();
    const attempt = await collector.span(`run ${q.name}`);
    assert.deepEqual([attempt.parentSpanId, (await collector.span(q.name)).parentSpanId], [request.spanId, attempt.spanId]);
  });
}

test("a process without OpenTelemetry passes the trace on to its child job", async (t) => {
  delete process.env.COLLECTOR;
  t.after(() => (process.env.COLLECTOR = collector.host));
  const q = new Queue(t, server);
  void q.work(isolate(url));
  const { traceId } = await inSpan(async () => (await parent.enqueue(server.client, "", { queue: q.name })).result());
  const { jobs } = await server.client.jobs.listJobs({ queue: q.name });
  const traces = await Promise.all(jobs.map(async ({ id }) => (await headersOf(id)).traceparent?.split("-")[1]));
  assert.deepEqual(traces, [traceId, traceId]);
});

test("batches and outbox rows carry the trace, but recurring jobs and jobs with their own do not", async () => {
  const kind = new Kind("idle", { queue: "idle" });
  const own = `00-${"1".repeat(32)}-${"2".repeat(16)}-00`;
  const jobs = [
    kind.job(undefined, { id: "batched" }),
    kind.job(undefined, { id: "recurring", schedule: cron("0 9 * * *") }),
    kind.job(undefined, { id: "own", headers: { traceparent: own } }),
  ];
  let row = "";
  const { traceId, spanId } = await inSpan(() => {
    row = outboxRow(jobs[0]!)[0]!;
    return server.client.jobs.batchCreateJobs({ items: jobs.map((job) => ({ job })) });
  });
  const traceparent = `00-${traceId}-${spanId}-01`;
  assert.deepEqual(await Promise.all(jobs.map(async ({ id }) => (await headersOf(id)).traceparent)), [traceparent, undefined, own]);
  assert.deepEqual((JSON.parse(row) as { headers: object }).headers, { handler: "idle", traceparent });
  assert.deepEqual(jobs[0]!.headers, { handler: "idle" }, "the caller's job is not modified");
});

test("a job whose headers have no room for the trace is created without it", async () => {
  for (const [count, hasTrace] of [[63, true], [64, false]] as const) {
    const headers = Object.fromEntries(Array.from({ length: count }, (_, i) => [`h${i}`, "x"]));
    await inSpan(() => server.client.jobs.createJob({ job: { id: `headers-${count}`, queue: "idle", headers } }));
    assert.equal("traceparent" in (await headersOf(`headers-${count}`)), hasTrace);
  }
});

test("a create that is repeated in another trace is the same create", async () => {
  const ids = new Set<string>();
  const create = async () => ids.add((await record.enqueue(server.client, "", { queue: "idle", idempotencyKey: "repeated" })).id);
  await inSpan(create);
  await inSpan(create);
  assert.equal(ids.size, 1);
});

test("a handler sees the trace's state and flags, and no span if the header is malformed", async (t) => {
  const q = new Queue(t, server);
  const show = new Kind<void, unknown>("show", { queue: q.name });
  const describe = () => {
    const { traceState, ...ids } = trace.getActiveSpan()?.spanContext() ?? {};
    return { ...ids, state: traceState?.set("b", "3").serialize() ?? "" };
  };
  void q.work(show.handle(describe).handler);
  const ids = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: 0 };
  const unsampled = trace.setSpanContext(context.active(), { ...ids, traceState: createTraceState("a=1,b=2") });
  const job = await context.with(unsampled, () => show.enqueue(server.client));
  assert.deepEqual(await job.result(), { ...ids, isRemote: true, state: "b=3,a=1" });
  const valid = `${ids.traceId}-${ids.spanId}-01`;
  for (const traceparent of ["", "nonsense", `ff-${valid}`, `00-${valid}-more`, `00-${"0".repeat(32)}-${ids.spanId}-01`]) {
    assert.deepEqual(await (await show.enqueue(server.client, undefined, { headers: { traceparent } })).result(), { state: "" });
  }
});
