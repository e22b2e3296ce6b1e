// Concurrent enqueues, which share requests, and enqueueMany.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { create } from "@bufbuild/protobuf";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { BatchError, CarillonError, Code, connect, cron, Kind, route } from "@carillon-scheduler/client/node";
import type { NodeOptions, ServerWarning } from "@carillon-scheduler/client/node";
import { ItemErrorSchema } from "@carillon-scheduler/client/v1";
import type { BatchCreateJobsRequest, BatchCreateJobsResponse, CreateJobRequest } from "@carillon-scheduler/client/v1";
import { connect as connectWeb } from "@carillon-scheduler/client/web";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const range = (length: number) => Array.from({ length }, (_, i) => i);
const unencodable = { priority: "high" as unknown as number };
const unknownField = { $unknown: [{ no: 9999, wireType: 0, data: new Uint8Array([1]) }] };
let queues = 0;

type Send = () => Promise<BatchCreateJobsResponse>;

/** Returns a client that records the number of jobs in each request. `onBatch` can interfere with the batches. */
async function setUp(
  t: TestContext,
  options: NodeOptions & { onBatch?: (send: Send, items: CreateJobRequest[]) => Promise<unknown> } = {},
) {
  const { onBatch = (send: Send) => send() } = options;
  const sizes: number[] = [];
  const warnings: ServerWarning[] = [];
  const observe: Interceptor = (next) => async (request) => {
    if (request.method.name !== "BatchCreateJobs") {
      sizes.push(...(request.method.name === "CreateJob" ? [1] : []));
      return next(request);
    }
    const { items } = request.message as BatchCreateJobsRequest;
    sizes.push(items.length);
    let response!: Awaited<ReturnType<typeof next>>;
    await onBatch(async () => (response = await next(request)).message as BatchCreateJobsResponse, items);
    return response;
  };
  const onWarning = (warning: ServerWarning) => warnings.push(warning);
  const client = connect(server.address, { merge: true, ...options, interceptors: [observe], onWarning });
  t.after(() => client.close());
  await client.jobs.listJobs({ pageSize: 1 }); // The first call waits for the check of the server's version.
  const queue = `q${++queues}`;
  return { client, sizes, warnings, queue, kind: new Kind<unknown, unknown>("echo", { queue }) };
}

async function argumentOf(id: string): Promise<unknown> {
  return JSON.parse(new TextDecoder().decode((await server.client.jobs.getJob({ id })).job?.payload));
}

function failure(call: Promise<unknown>): Promise<CarillonError> {
  return call.then(
    () => assert.fail("the call succeeded"),
    (error: CarillonError) => error,
  );
}

/** Returns the error of each item of an enqueueMany that fails, or undefined for a job that was created. */
async function errorsOf(call: Promise<unknown>): Promise<(CarillonError | undefined)[]> {
  const error: unknown = await failure(call);
  assert.ok(error instanceof BatchError, String(error));
  return error.results.map((result) => (result instanceof CarillonError ? result : undefined));
}

/** Makes the first batch report an item as unavailable, although its job was created. */
function loseFirstResult(index: number) {
  let isFirst = true;
  return async (send: Send) => {
    const { results } = await send();
    if (isFirst) {
      isFirst = false;
      results[index]!.result = { case: "error", value: create(ItemErrorSchema, { code: "unavailable" }) };
    }
  };
}

test("concurrent enqueues share requests, and each gets its own job", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  const jobs = await Promise.all(range(1050).map((n) => kind.enqueue(client, n)));
  assert.deepEqual(sizes, [...Array<number>(10).fill(100), 50]);
  assert.equal(new Set(jobs.map(({ id }) => id)).size, 1050);
  assert.deepEqual(await Promise.all([0, 99, 100, 1049].map((n) => argumentOf(jobs[n]!.id))), [0, 99, 100, 1049]);
});

test("a lone enqueue is sent without waiting for the event loop", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  const call = kind.enqueue(client, 1);
  await new Promise((resolve) => process.nextTick(resolve));
  assert.deepEqual(sizes, [1]);
  await call;
});

test("callers that enqueue in a loop come to share their requests", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const loop = async (length: number) => {
    for (const n of range(length)) {
      await kind.enqueue(client, n);
    }
  };
  const first = loop(4);
  await new Promise((resolve) => process.nextTick(resolve));
  await Promise.all([first, loop(3)]);
  assert.deepEqual(sizes, [1, 2, 2, 2]);
});

test("a slow request does not hold up later enqueues", async (t) => {
  const [sent, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const { client, kind } = await setUp(t, { onBatch: (send) => (sent.resolve(), resumed.promise.then(send)) });
  const slow = Promise.all(range(2).map((n) => kind.enqueue(client, n)));
  await sent.promise;
  await kind.enqueue(client, 2);
  resumed.resolve();
  await slow;
});

test("creates are not merged if they recur, wait or have headers, or if merging is off", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  const unmerged = await setUp(t, { merge: false });
  const calls = range(2).flatMap((n) => [
    kind.enqueue(client, n, { schedule: cron("@yearly") }).then(({ receipt }) => assert.equal(receipt.nextTimes.length, 5)),
    client.jobs.createJob({ job: kind.job(n), wait: { nanos: 1e6 } }),
    client.jobs.createJob({ job: kind.job(n) }, { headers: { team: "a" } }),
    kind.enqueue(unmerged.client, n),
  ]);
  await Promise.all(calls);
  assert.deepEqual([...sizes, ...unmerged.sizes], Array(8).fill(1));
});

test("by default, an interceptor, a token function and fetch run for each enqueue, in the context of its caller", async (t) => {
  const caller = new AsyncLocalStorage<number>();
  const seen: (number | undefined)[] = [];
  const note = () => seen.push(caller.getStore());
  const interceptors: Interceptor[] = [(next) => (request) => (note(), next(request))];
  const token = () => (note(), "any");
  const clients = [connect, connectWeb].flatMap((open) => [open(server.address, { interceptors }), open(server.address, { token })]);
  for (const client of [...clients, connectWeb(server.address, { fetch: (...args) => (note(), fetch(...args)) })]) {
    t.after(() => client.close());
    await client.jobs.listJobs({ pageSize: 1 });
    seen.length = 0;
    await Promise.all(range(3).map((n) => caller.run(n, () => new Kind("any", { queue: "idle" }).enqueue(client))));
    assert.deepEqual(seen.sort(), [0, 1, 2]);
  }
});

test("a client that runs none of the application's code merges by default", async (t) => {
  const requests = t.mock.method(globalThis, "fetch");
  const client = connectWeb(server.address, { token: "any", interceptors: [] });
  await client.jobs.listJobs({ pageSize: 1 });
  requests.mock.resetCalls();
  await Promise.all(range(3).map(() => new Kind("any", { queue: "idle" }).enqueue(client)));
  assert.equal(requests.mock.callCount(), 1);
});

test("after a batch has timed out, each job continues alone, however many there are", async (t) => {
  const onBatch = (send: Send) => send().then(() => Promise.reject(new ConnectError("stalled", Code.DeadlineExceeded)));
  const { client, kind, queue, sizes } = await setUp(t, { onBatch });
  await Promise.all(range(30).map((n) => kind.enqueue(client, n)));
  assert.deepEqual([sizes, (await client.jobs.listJobs({ queue })).jobs.length], [[30, ...Array<number>(30).fill(1)], 30]);
});

test("a batch leaves time for its jobs, and their errors remember that it may have created them", async (t) => {
  const stallBatches: Interceptor = (next) => async (request) => {
    if (request.method.name === "BatchCreateJobs") {
      assert.ok(Number(request.header.get("connect-timeout-ms")) <= 4000);
      throw new ConnectError("stalled", Code.DeadlineExceeded);
    }
    return next(request);
  };
  let token = "any";
  const client = connectWeb(server.address, { merge: true, interceptors: [stallBatches], token: () => token });
  t.after(() => client.close());
  await client.jobs.listJobs({ pageSize: 1 });
  token = ""; // Now a lone create fails before it is sent.
  const refused = () => failure(client.jobs.createJob({ job: new Kind("any").job() }, { timeoutMs: 8000 }));
  assert.equal((await refused()).notApplied, true);
  for (const { code, notApplied } of await Promise.all([refused(), refused()])) {
    assert.deepEqual([code, notApplied], [Code.Unauthenticated, false]);
  }
});

for (const [name, args, options] of [
  ["invalid", 0, { priority: 10, queue: "no spaces" }],
  ["not encodable", 0, unencodable],
  ["huge", "x".repeat(2 << 20), {}],
  ["too large for a batch to tell", 0, { headers: { a: "x".repeat(33 << 20) } }],
] as const) {
  test(`a job that is ${name} fails as it would alone, and its neighbours succeed`, async (t) => {
    const { client, kind } = await setUp(t);
    const facts = ({ code, message, violations, notApplied }: CarillonError) => ({ code, message, violations, notApplied });
    const bad = () => failure(kind.enqueue(client, args, options)).then(facts);
    const [, merged] = await Promise.all([kind.enqueue(client, 1), bad(), kind.enqueue(client, 2)]);
    assert.deepEqual(merged, await bad());
    const errors = await errorsOf(kind.enqueueMany(client, [{ args: 1 }, { args, ...options }, { args: 2 }]));
    assert.deepEqual(errors.map(Boolean), [false, true, false]);
  });
}

test("each merged enqueue keeps its key and gets its warnings", async (t) => {
  const { client, kind, queue, warnings } = await setUp(t);
  const enqueue = (n: number) => kind.enqueue(client, n, { idempotencyKey: `${queue}-${n}` });
  const first = await Promise.all([0, 1].map(enqueue));
  t.after(server.work({ queues: [queue], logger: quiet }, route(kind.handle((n) => n))));
  await server.advance(1);
  assert.deepEqual(await Promise.all(first.map((job) => job.result())), [0, 1]);
  const again = await Promise.all([0, 2, 1].map(enqueue));
  assert.deepEqual([again[0]!.id, again[2]!.id], [first[0]!.id, first[1]!.id]);
  assert.deepEqual(
    again.map(({ receipt }) => receipt.warnings.length),
    [1, 0, 1],
  );
  await kind.enqueueMany(client, [{ args: 0, idempotencyKey: `${queue}-0` }]);
  assert.deepEqual(
    warnings.map(({ code }) => code),
    Array(3).fill("job_finished"),
  );
});

test("a signal or a deadline ends only its own enqueue", async (t) => {
  const resumed = Promise.withResolvers<void>();
  const control = new AbortController();
  const { client, kind, sizes } = await setUp(t, { onBatch: (send) => (control.abort(), resumed.promise.then(send)) });
  const patient = kind.enqueue(client, 0);
  const [unsent, aborted, late] = await Promise.all([
    failure(kind.enqueue(client, 1, { signal: AbortSignal.abort() })),
    failure(kind.enqueue(client, 2, { signal: control.signal })),
    failure(client.jobs.createJob({ job: kind.job(3) }, { timeoutMs: 1 })),
  ]);
  resumed.resolve();
  await patient;
  assert.deepEqual([unsent.code, aborted.code, late.code, sizes], [Code.Canceled, Code.Canceled, Code.DeadlineExceeded, [3]]);
  assert.deepEqual([await argumentOf(aborted.jobId!), await argumentOf(late.jobId!)], [2, 3]);
});

test("closing the client ends merged and queued enqueues", async (t) => {
  const sent = Promise.withResolvers<void>();
  const { client, kind, sizes } = await setUp(t, { onBatch: (send) => (sent.resolve(), send()) });
  const calls = range(1000).map((n) => failure(kind.enqueue(client, n)));
  await sent.promise;
  client.close();
  assert.ok((await Promise.all(calls)).every(({ message }) => message.startsWith("the client was closed")));
  assert.equal(sizes.length, 8);
});

test("enqueues whose outcome was lost are repeated, and create no second job", async (t) => {
  let batches = 0;
  const loseResponse = (send: Send) => send().then(() => ++batches > 1 || Promise.reject(new ConnectError("lost", Code.Unavailable)));
  for (const onBatch of [loseResponse, loseFirstResult(1)]) {
    const { client, kind, queue, sizes } = await setUp(t, { onBatch });
    await Promise.all(range(3).map((n) => kind.enqueue(client, n)));
    assert.ok(sizes.length > 1);
    assert.equal((await client.jobs.listJobs({ queue })).jobs.length, 3);
  }
});

test("enqueueMany takes more jobs and bytes than one request, and returns them in order", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  assert.deepEqual(await kind.enqueueMany(client, []), []);
  const large = "x".repeat(250_000);
  const items = [...range(1000), ...Array<string>(20).fill(large)].map((args) => ({ args }));
  const jobs = await kind.enqueueMany(client, items.values());
  assert.deepEqual(sizes, [1000, 16, 4]);
  assert.deepEqual(await Promise.all([0, 999, 1019].map((n) => argumentOf(jobs[n]!.id))), [0, 999, large]);
});

test("enqueueMany stops splitting if the server refuses every request", async (t) => {
  const { client, kind, sizes } = await setUp(t, { onBatch: (send, items) => (Object.assign(items[0]!.job!, unknownField), send()) });
  const items = range(2000).map((args) => ({ args }));
  const errors = await errorsOf(kind.enqueueMany(client, items));
  assert.ok(errors.every((error) => error?.code === Code.InvalidArgument));
  assert.ok(sizes.length < 50, `${sizes.length} requests`);
});

test("enqueueMany creates nothing if an item is malformed", async (t) => {
  const { client, kind, sizes } = await setUp(t);
  for (const item of [{ args: new Date() }, { args: 1, delay: 5 }, { args: 1, signal: AbortSignal.abort() }, { to: "ada" }, 7]) {
    await assert.rejects(kind.enqueueMany(client, [{ args: 1 }, item as never]), { name: "TypeError", message: /^item 1: / });
  }
  await assert.rejects(kind.enqueueMany(client, [{ args: 1 }], { queue: "other" } as never), /unknown option queue/);
  assert.deepEqual(sizes, []);
});

test("in enqueueMany, no job overtakes a refused job of its sequence, even in a later batch", async (t) => {
  const { client, kind } = await setUp(t);
  const items = range(1002).map((args) => ({ args, priority: args === 998 ? 10 : 1, sequenceKey: args === 1001 ? "b" : "a" }));
  const codes = (await errorsOf(kind.enqueueMany(client, items))).map((error) => error?.code);
  assert.deepEqual(codes.slice(997), [undefined, Code.InvalidArgument, Code.FailedPrecondition, Code.FailedPrecondition, undefined]);
});

test("enqueueMany repeats an item that failed temporarily, with the later ones of its sequence", async (t) => {
  let batches = 0;
  const onBatch = async (send: Send) => {
    const { results } = await send();
    for (const [i, code] of ++batches === 1 ? (["", "unavailable", "", "failed_precondition"] as const).entries() : []) {
      results[i]!.result = code ? { case: "error", value: create(ItemErrorSchema, { code }) } : results[i]!.result;
    }
  };
  const { client, kind, queue, sizes } = await setUp(t, { onBatch });
  const items = ["a", "a", "b", "a"].map((sequenceKey, args) => ({ args, sequenceKey }));
  await kind.enqueueMany(client, items);
  assert.deepEqual([sizes, (await client.jobs.listJobs({ queue })).jobs.length], [[4, 2], 4]);
});

test("an aborted enqueueMany says which jobs may exist, and which were not sent", async (t) => {
  const control = new AbortController();
  const onBatch = (send: Send) => send().then(() => (control.abort(), control.signal.throwIfAborted()));
  const { client, kind, sizes } = await setUp(t, { onBatch });
  const items = range(1001).map((args) => ({ args }));
  const [unknown, unsent] = (await errorsOf(kind.enqueueMany(client, items, { signal: control.signal }))).slice(999);
  assert.deepEqual([unknown?.notApplied, await argumentOf(unknown!.jobId!), Boolean(unknown?.idempotencyKey)], [false, 999, true]);
  assert.deepEqual([unsent?.code, unsent?.notApplied, unsent?.jobId, sizes], [Code.Canceled, true, undefined, [1000]]);
});

test("a producer moves to the cheap connections, and exits without closing its client", async () => {
  const program = `
    import { subscribe } from "node:diagnostics_channel";
    import { connect, Kind } from "@carillon-scheduler/client/node";
    const [client, kind] = [connect("${server.address}"), new Kind("any", { queue: "idle" })];
    let usedHttp2 = false;
    subscribe("http2.client.stream.created", () => (usedHttp2 = true));
    let calls = 0;
    do {
      usedHttp2 = false;
      await kind.enqueue(client);
    } while (++calls < 1000 && usedHttp2);
    console.log(calls > 1, usedHttp2, process.getActiveResourcesInfo().filter((type) => /TCP|Timeout/.test(type)).length);`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { env: {} });
  assert.equal(stdout, "true false 0\n");
});
