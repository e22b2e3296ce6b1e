// Jobs that clean up when they are cancelled.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Cancelled, connect, durationFromMs, isolate, NonRetryable, route } from "@carillon-scheduler/client/node";
import type { Execution, Middleware } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import { timing } from "../src/isolate/timing.js";
import { checkout, checkoutHandler } from "../examples/checkout.js";
import { busy, tidy } from "./durable-handlers.js";
import { client, day, executionOf, gate, handlersUrl, jump, launch, launchWith, namesOf, parent, routesOf } from "./durable-jobs.js";
import { server, square, type Body } from "./durable-jobs.js";
import { eventually, quiet } from "./server.js";

timing.killAfterMs = 120_000;

const options = { cleanupTimeout: durationFromMs(day), lease: durationFromMs(day) };

interface Job {
  execution(): Promise<{ id: string; state: ExecutionState }>;
}

const cancel = async (job: Job) => client.executions.cancelExecution({ id: (await job.execution()).id });
const isCancelled = async (job: Job) => (await job.execution()).state === ExecutionState.CANCELLED;

/** Returns a handler that cleans up with two steps and a sleep, so that the cancellation is replayed. */
function withCleanup(body: (e: Execution) => Promise<unknown>, ran: string[]): Body {
  return async (e) => {
    try {
      await body(e);
    } catch (error) {
      if (error instanceof Cancelled) {
        await e.run("refund", () => ran.push("refund"));
        await e.sleep("pause", 1000);
        await e.run("notify", () => ran.push("notify"));
      }
      throw error;
    }
  };
}

const waits: Record<string, (e: Execution) => Promise<unknown>> = {
  "a sleep": (e) => e.sleep("long", 30 * day),
  "a wait": (e) => e.wait("never"),
  "a child's result": async (e) => (await e.start("child", { queue: "unserved" })).result(),
  "a retry delay": (e) => e.run("ship", () => assert.notEqual(e.attempt, 1), { initialBackoffMs: 500 }),
  "a race": (e) => Promise.race([e.wait("never"), e.sleep("long", 30 * day)]),
};
for (const [name, wait] of Object.entries(waits)) {
  test(`${name} throws Cancelled, and the handler can then run steps and sleep`, async (t) => {
    const ran: string[] = [];
    const job = await launch(t, routesOf(withCleanup(wait, ran)), parent, {}, options);
    await cancel(job);
    await server.advance(2000);
    assert.deepEqual([ran, await isCancelled(job), job.warnings], [["refund", "notify"], true, []]);
  });
}

/** Cancels a job while the function `ship` runs, and returns the steps that have run in the end. */
async function cancelDuringStep(t: TestContext, body: (e: Execution, ship: () => Promise<void>) => Promise<unknown>): Promise<string[]> {
  const ran: string[] = [];
  const [running, cancelled] = [gate(), gate()];
  const ship = async () => {
    running.open();
    await cancelled.opened;
    ran.push("ship");
  };
  const charged = (e: Execution) => e.run("charge", () => 1).then(() => body(e, ship));
  const job = await launchWith(t, connect(server.address), withCleanup(charged, ran), options);
  await running.opened;
  await cancel(job);
  cancelled.open();
  await eventually(async () => (await jump(1000), isCancelled(job)), () => "the job is cancelled");
  return ran;
}

const invoice = (e: Execution) => e.run("invoice", () => assert.fail("the call after a cancellation must not run"));

test("a running function finishes, and the next call throws Cancelled", async (t) => {
  const ran = await cancelDuringStep(t, (e, ship) => e.run("ship", ship).then(() => invoice(e)));
  assert.deepEqual(ran, ["ship", "refund", "notify"]);
});

test("a function that fails after the cancellation is not retried", async (t) => {
  const ran = await cancelDuringStep(t, (e, ship) => e.run("ship", () => ship().then(() => assert.fail()), { initialBackoffMs: 0 }));
  assert.deepEqual(ran, ["ship", "refund", "notify"]);
});

test("the loser of an earlier race does not swallow the cancellation", async (t) => {
  const ran = await cancelDuringStep(t, async (e, ship) => {
    const timer = async () => await e.sleep("timer", 30 * day);
    await Promise.race([timer(), e.run("approve", () => true)]);
    await e.run("ship", ship);
    await invoice(e);
  });
  assert.deepEqual(ran, ["ship", "refund", "notify"]);
});

test("a wait that is awaited only after it has thrown Cancelled does not interrupt the cleanup", async (t) => {
  const ran = await cancelDuringStep(t, async (e, ship) => {
    const confirmation = e.wait("never");
    await e.run("pack", () => 1);
    await e.run("ship", ship);
    await confirmation;
  });
  assert.deepEqual(ran, ["ship", "refund", "notify"]);
});

test("a handler can await its running step before it cleans up", async (t) => {
  const ran = await cancelDuringStep(t, async (e, ship) => {
    const waiting = e.wait("never");
    await e.run("pack", () => 1);
    const shipping = e.run("ship", ship);
    await waiting.finally(() => shipping);
  });
  assert.deepEqual(ran, ["ship", "refund", "notify"]);
});

test("a cancellation without cleanup does not end the process, although it rejects a branch that is not yet awaited", async (t) => {
  const errors: Error[] = [];
  const observe: Middleware = (next) => (e, signal) => next(e, signal).catch((error: Error) => void errors.push(error));
  t.after(server.work({ queues: ["busy"], middleware: [observe], logger: quiet }, isolate(handlersUrl)));
  const { id } = await busy.enqueue(client, undefined, { queue: "busy", lease: durationFromMs(3000) });
  await jump(1);
  await eventually(async () => (await namesOf(id)).includes("started"), () => "both steps have begun");
  await cancel({ execution: () => executionOf(id) });
  await eventually(() => errors.length > 0, () => "the handler ends");
  assert.equal(errors[0]!.name, "AbortError");
});

test("an isolated handler cleans up in finally", async (t) => {
  const job = await launch(t, isolate(handlersUrl, { mode: "thread" }), tidy, {}, options);
  assert.deepEqual(await namesOf(job.id), ["never"]);
  await cancel(job);
  await server.advance(0);
  assert.deepEqual([(await namesOf(job.id)).at(-1), await isCancelled(job), job.warnings], ["unlock", true, []]);
});

test("the guide's checkout ships or refunds each order, with a replay before each outcome", async (t) => {
  const ledger: Record<string, string[]> = { packed: [], broken: [], cancelled: [] };
  const service = (action: string) => (order: string) =>
    action === "ship" && order === "broken" ? Promise.reject(new Error("down")) : Promise.resolve(void ledger[order]!.push(action));
  const handler = route(checkoutHandler({ charge: service("charge"), ship: service("ship"), refund: service("refund") }));
  t.after(server.work({ queues: ["default"] }, handler, { forceReplay: true }));
  await Promise.all(Object.keys(ledger).map((id) => checkout.enqueue(client, id, { id })));
  await server.advance(1000);
  await client.signalJob("packed", "packed");
  await cancel({ execution: () => executionOf("cancelled") });
  await server.advance(2 * day);
  assert.deepEqual(ledger, { packed: ["charge", "ship"], broken: ["charge", "refund"], cancelled: ["charge", "refund"] });
});

for (const cancelledIn of ["ship", "refund", "the refund's retry delay"]) {
  test(`the guide's checkout finishes its refund after a cancellation in ${cancelledIn}`, async (t) => {
    const id = `cancelled-${cancelledIn.length}`;
    const job = { execution: () => executionOf(id) };
    const keys: string[] = [];
    const failIn = async (step: string, error: Error) => {
      if (step === cancelledIn) {
        await cancel(job);
      }
      throw error;
    };
    const handler = checkoutHandler({
      charge: () => Promise.resolve(),
      ship: () => failIn("ship", new NonRetryable("no courier")),
      refund: async (_, { idempotencyKey }) => (keys.push(idempotencyKey) === 1 ? failIn("refund", new Error("down")) : undefined),
    });
    t.after(server.work({ queues: ["default"] }, route(handler), { forceReplay: true }));
    await checkout.enqueue(client, id, { id });
    await client.signalJob(id, "packed");
    await server.advance(1000);
    if (cancelledIn.endsWith("delay")) {
      await cancel(job);
    }
    await server.advance(600_000);
    assert.deepEqual([keys, await isCancelled(job)], [[keys[0], keys[0]], true]);
  });
}

/** Makes a call again if it throws Cancelled, and reports whether it did. */
const finish = (call: () => Promise<unknown>) =>
  call().then(
    () => "once",
    (error: Error) => (error instanceof Cancelled ? call().then(() => "again") : Promise.reject(error)),
  );

test("calls that threw Cancelled can be made again, and throw it in every replay", async (t) => {
  const traces = new Set<string>();
  let calls = 0;
  const body: Body = async (e) => {
    const unlock = () => e.run("unlock", () => assert.notEqual(++calls, 1), { initialBackoffMs: 60_000 });
    traces.add((await Promise.all([finish(unlock), finish(() => e.sleep("nap", 60_000))])).join());
    await e.sleep("settle", 60_000);
  };
  const job = await launch(t, routesOf(body), parent, {}, options);
  await cancel(job);
  await server.advance(600_000);
  assert.deepEqual([[...traces], calls, await isCancelled(job), job.warnings], [["again,again"], 2, true, []]);
});

test("a step without an entry does not begin after a cancellation", async (t) => {
  const ran: string[] = [];
  const ship = async (e: Execution) => {
    ran.push("ship");
    await client.executions.cancelExecution({ id: e.id });
    throw new Error("down");
  };
  const body = (e: Execution) => e.run("charge", () => 1).then(() => e.run("ship", () => ship(e)));
  const job = await launch(t, routesOf(withCleanup(body, ran)), parent, {}, options);
  await server.advance(600_000);
  assert.deepEqual([ran, await isCancelled(job)], [["ship", "refund", "notify"], true]);
});

test("new calls throw a known cancellation in every replay, and can be made again", async (t) => {
  const traces = new Set<string>();
  let refunds = 0;
  const body: Body = async (e) => {
    await (await e.start("first", square, 3, { queue: "first" })).result();
    const refund = () => e.run("refund", () => ++refunds);
    const child = async () => (await e.start("child", square, 2, { queue: e.queue })).result();
    traces.add((await Promise.all([finish(refund), finish(child)])).join());
    await e.sleep("settle", 60_000);
  };
  const work = () => server.work({ queues: ["known"] }, routesOf(body), { forceReplay: true });
  const stop = work();
  const { id } = await parent.enqueue(client, undefined, { queue: "known", ...options });
  const job = { execution: () => executionOf(id) };
  await server.advance(1000);
  await stop();
  t.after(server.work({ queues: ["first"] }, routesOf(body)));
  await server.advance(1000);
  await cancel(job); // The first child has ended, and the parent has not received that.
  t.after(work());
  await server.advance(600_000);
  assert.deepEqual([[...traces], refunds, await isCancelled(job)], [["again,again"], 1, true]);
});

const cancelling = (e: Execution) => () => client.executions.cancelExecution({ id: e.id }).then(() => 1);

/** Runs a handler that cancels itself, and returns the steps that it has run. */
async function stepsOf(t: TestContext, body: (e: Execution, step: (name: string) => Promise<unknown>) => Promise<unknown>) {
  const ran: string[] = [];
  const handler = withCleanup((e) => body(e, (name) => e.run(name, () => ran.push(name))), ran);
  const job = await launch(t, routesOf(handler), parent, {}, options);
  await server.advance(600_000);
  assert.ok(await isCancelled(job));
  return { ran, job };
}

test("a wait that an async function has started early does not make the cleanup throw Cancelled again", async (t) => {
  const { ran } = await stepsOf(t, async (e) => {
    const approval = (async () => void (await e.wait("never")))();
    approval.catch(() => {}); // The test runner fails a test for a rejection that is handled late.
    await e.run("reserve", () => 1);
    await e.run("charge", cancelling(e));
    await approval;
  });
  assert.deepEqual(ran, ["refund", "notify"]);
});

test("the loser of a race does not swallow the cancellation while the handler is in ordinary I/O", async (t) => {
  const { ran } = await stepsOf(t, async (e, step) => {
    await Promise.race([e.wait("never"), e.run("approve", cancelling(e))]);
    await executionOf(e.jobId);
    await step("ship");
  });
  assert.deepEqual(ran, ["refund", "notify"]);
});

const failures: Record<string, (e: Execution) => Promise<unknown>> = {
  step: (e) => e.run("ship", () => assert.fail(), { maxAttempts: 1 }),
  child: async (e) => (await e.start("ship", square, 13, { queue: e.queue })).result(),
};
for (const [name, fail] of Object.entries(failures)) {
  test(`a cancellation does not interrupt the compensations for a failed ${name}`, async (t) => {
    const { ran } = await stepsOf(t, (e, step) => fail(e).catch(() => e.run("cancel", cancelling(e)).then(() => step("release"))));
    assert.deepEqual(ran, ["release"]);
  });
}

test("an interrupted step is named", async (t) => {
  const { job } = await stepsOf(t, (e, step) => e.run("work", cancelling(e)).finally(() => step("unlock")));
  const { explanations } = await client.activity.explainJob({ id: job.id });
  assert.match(explanations[0]!.message, /interrupted the durable call "unlock"/);
});

test("a renamed step receives the cancellation of its predecessor", async (t) => {
  const { ran } = await stepsOf(t, (e, step) => e.run("charge", cancelling(e)).then(() => step(`ship ${e.attempt}`)));
  assert.deepEqual(ran, ["refund", "notify"]);
});
