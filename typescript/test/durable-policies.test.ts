// The retry policies of steps, and the checks before a function is called.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isMessage } from "@bufbuild/protobuf";
import type { Interceptor } from "@connectrpc/connect";
import { connect, durationFromMs, isolate, NonRetryable, RetryAfter, Snooze, StepFailed } from "@carillon-scheduler/client/node";
import type { Execution, Middleware, RunPolicy } from "@carillon-scheduler/client/node";
import { ClaimResponseSchema, CompleteRequestSchema, ExecutionState, type Failed } from "@carillon-scheduler/client/v1";
import { unattended, unshippable } from "./durable-handlers.js";
import { client, day, gate, handlersUrl, journalOf, jump, launch, launchWith, parent, resultNow, routesOf } from "./durable-jobs.js";
import { server } from "./durable-jobs.js";
import { eventually } from "./server.js";

class CarrierDown extends Error {}
const fail = () => Promise.reject(new CarrierDown("no trucks"));
const single = { maxAttempts: 1 };

async function requeue(job: { execution(): Promise<{ id: string; state: ExecutionState }> }): Promise<void> {
  const { id, state } = await job.execution();
  assert.equal(state, ExecutionState.DEAD);
  await client.executions.requeueDeadLetters({ executionIds: [id] });
  await server.advance(10);
}

test("a step is retried with the same key after growing delays, and the handler sees no error", async (t) => {
  const keys: string[] = [];
  const ship = (key: string) => (keys.push(key) < 3 ? fail() : "shipped");
  const policy = { initialBackoffMs: day, maxBackoffMs: 7 * day };
  const job = await launch(t, routesOf((e) => e.run("ship", ship, policy).catch(() => "refunded")));
  await server.advance(2.5 * day);
  assert.deepEqual([keys.length, (await job.execution()).suspension?.name], [2, "ship"]);
  await server.advance(day);
  assert.deepEqual([await resultNow(job), new Set(keys).size, job.warnings], ["shipped", 1, []]);
});

test("every replay throws the same StepFailed, so a refund is never followed by a shipment", async (t) => {
  const ran: string[] = [];
  const seen: unknown[] = [];
  const job = await launch(t, routesOf(async (e) => {
    try {
      await e.run("ship", () => (ran.push("ship") <= 2 ? fail() : 0), { maxAttempts: 2, initialBackoffMs: 0 });
    } catch (error) {
      assert.ok(error instanceof StepFailed);
      seen.push({ ...error });
      await e.run("refund", () => ran.push("refund"));
      throw error;
    }
  }));
  assert.equal((await job.execution()).error, 'step "ship" failed after 2 attempts: no trucks');
  await requeue(job);
  const failure = { name: "StepFailed", step: "ship", error: "no trucks", errorType: "CarrierDown", attempts: 2, timedOut: false };
  assert.deepEqual([ran, seen], [["ship", "ship", "refund"], [failure, failure]]);
});

test("a requeue calls the step again whose failure ended the job, although a sibling was recorded after it", async (t) => {
  const failed = gate();
  let isDown = true;
  const job = await launch(t, routesOf((e) => {
    const ship = e.run("ship", () => (isDown ? fail() : "shipped"), single);
    return Promise.all([ship.finally(failed.open), e.run("bill", () => failed.opened.then(() => "billed"))]);
  }));
  isDown = false;
  await requeue(job);
  assert.deepEqual(await resultNow(job), ["shipped", "billed"]);
});

test("a requeue keeps a failure for which an earlier version of the code has compensated", async (t) => {
  let calls = 0;
  const job = await launch(t, routesOf((e) => {
    const ship = e.run("ship", () => (calls++, fail()), single);
    return e.attempt > 1 ? ship : ship.catch(() => e.run("refund", () => 1)).then(() => e.sleep("pause", 1000));
  }));
  await server.advance(1000);
  await requeue(job);
  assert.equal(calls, 1);
});

test("an isolated handler's StepFailed reaches middleware, and a requeue forgets it", async (t) => {
  const seen: string[] = [];
  const observe: Middleware = (next) => (e, signal) =>
    next(e, signal).catch((error: Error) => (seen.push(error instanceof StepFailed ? error.error : ""), Promise.reject(error)));
  await requeue(await launch(t, isolate(handlersUrl), unshippable, { middleware: [observe] }));
  assert.deepEqual(seen, ["attempt 1", "attempt 2"]);
});

test("a step that fails in a branch that is not yet awaited does not end the process", async (t) => {
  assert.equal(await resultNow(await launch(t, isolate(handlersUrl), unattended, {}, { retry: single })), "replaced");
});

test("a Promise.any whose steps have all failed makes a dead letter at once", async (t) => {
  const job = await launch(t, routesOf((e) => Promise.any([e.run("a", fail, single), e.run("b", fail, single)])));
  const { state, error } = await job.execution();
  assert.deepEqual([state, error.match(/step "[ab]" failed/g)?.length], [ExecutionState.DEAD, 2]);
});

test("NonRetryable ends a step, RetryAfter sets its delay, and Snooze is no failure", async (t) => {
  const errors = [new Snooze(1000), new RetryAfter(day, "later"), new NonRetryable("never")];
  const job = await launch(t, routesOf((e) => e.run("ship", () => Promise.reject(errors.shift()!), { maxAttempts: 10 })));
  await server.advance(day);
  assert.equal(errors.length, 1);
  await server.advance(1000);
  await assert.rejects(job.result(), /step "ship" failed after 2 attempts: never/);
});

test("a call that exceeds the timeout fails, even if it ignores its signal", async (t) => {
  const signals: AbortSignal[] = [];
  const hang = (_: string, signal: AbortSignal) => new Promise(() => signals.push(signal));
  const policy = { maxAttempts: 2, initialBackoffMs: 0, timeoutMs: 1 };
  const routes = routesOf((e) => e.run("hang", hang, policy).catch((error: StepFailed) => [error.timedOut, error.attempts]));
  const job = await launch(t, routes, parent, { stuckAfterMs: 1 });
  assert.deepEqual([await resultNow(job), signals.map(({ aborted }) => aborted)], [[true, 2], [true, true]]);
});

test("the retry of a step waits for a function that has timed out, and a late result counts", async (t) => {
  const events: string[] = [];
  const slow = async (_: string, signal: AbortSignal) => {
    const isFirst = events.push("began") === 1;
    await once(signal, "abort");
    await new Promise((resolve) => setTimeout(resolve, 200)); // A retry that did not wait would begin in this time.
    events.push("ended");
    return isFirst ? fail() : "late";
  };
  const routes = routesOf((e) => e.run("slow", slow, { maxAttempts: 3, initialBackoffMs: 0, timeoutMs: 1 }));
  const job = await launch(t, routes, parent, { stuckAfterMs: 600_000 });
  assert.deepEqual([await resultNow(job), events], ["late", ["began", "ended", "began", "ended"]]);
});

test("a subprocess that dies just before the worker stops is not a failure of the step", async (t) => {
  const dying = gate();
  const die = () => (dying.open(), Promise.reject(Object.assign(new Error("killed"), { signal: "SIGTERM" })));
  const job = await launchWith(t, connect(server.address), (e) => e.run("encode", die, single), {}, { graceMs: 600_000 });
  await dying.opened;
  await new Promise((resolve) => setImmediate(resolve));
  await job.stopWorker();
  assert.deepEqual([await journalOf(job.id), (await job.execution()).state], [[], ExecutionState.READY]);
});

test("a worker that stops does not count that as a failure of the step", async (t) => {
  const running = gate();
  const body = (e: Execution) => e.run("long", (_, signal) => (running.open(), once(signal, "abort").then(fail)), single);
  const job = await launchWith(t, connect(server.address), body);
  await running.opened;
  await job.stopWorker();
  assert.deepEqual([await journalOf(job.id), (await job.execution()).state], [[], ExecutionState.READY]);
});

test("the server accepts the largest and the smallest policy", async (t) => {
  const policies: RunPolicy[] = [
    { maxAttempts: 1_000_000, initialBackoffMs: 7 * day, maxBackoffMs: 7 * day, timeoutMs: 30 * day },
    { maxAttempts: 1, initialBackoffMs: 0, maxBackoffMs: 0, timeoutMs: 1 },
    { maxBackoffMs: 10 },
  ];
  const job = await launch(t, routesOf((e) => Promise.all(policies.map((policy, i) => e.run(`step ${i}`, () => i, policy)))));
  assert.deepEqual(await resultNow(job), [0, 1, 2]);
});

const badPolicies: [unknown, RegExp][] = [
  [{ maxAttempts: 0 }, /maxAttempts: want 1 to 1000000, is 0/],
  [{ maxAttempts: 1_000_001 }, /maxAttempts: want 1 to/],
  [{ initialBackoffMs: 7 * day + 1 }, /initialBackoffMs: want 0 to/],
  [{ initialBackoffMs: 2, maxBackoffMs: 1 }, /maxBackoffMs: want 2 to/],
  [{ timeoutMs: 0 }, /timeoutMs: want 1 to/],
  [{ timeoutMs: 30 * day + 1 }, /timeoutMs: want 1 to/],
  [{ retries: 3 }, /unknown option retries/],
  [3, /want a policy such as/],
];
for (const [policy, message] of badPolicies) {
  test(`the policy ${JSON.stringify(policy)} is refused before the function is called`, async (t) => {
    let calls = 0;
    const job = await launch(t, routesOf((e) => e.run("step", () => calls++, policy as RunPolicy).catch(() => {})));
    await assert.rejects(job.result(), message);
    assert.equal(calls, 0);
  });
}

test("attemptsLeft counts neither suspensions nor the attempts before a new entry", async (t) => {
  const seen: number[] = [];
  const job = await launch(t, routesOf(async (e) => {
    for (let i = 0; i < 4; i++) {
      await e.sleep(`sleep ${i}`, 1000);
    }
    if (seen.length === 2) {
      await e.run("progress", () => 1);
    }
    seen.push(e.attemptsLeft);
    await fail();
  }), parent, {}, { retry: { maxAttempts: 3 } });
  await server.advance(day);
  assert.deepEqual([seen, (await job.execution()).state], [[2, 1, 2, 1, 0], ExecutionState.DEAD]);
});

test("a function is not called if the journal has no room for its entry", async (t) => {
  const ran: string[] = [];
  const job = await launch(t, routesOf(async (e) => {
    await Promise.all(Array.from({ length: 1999 }, (_, i) => e.sleep(`sleep ${i}`, 0)));
    await Promise.all(["last", "excess"].map((name) => e.run(name, () => ran.push(name))));
  }));
  await assert.rejects(job.result(), /"excess" was not called, because the journal has reached its limit of 2000 entries/);
  assert.ok(!ran.includes("excess"));
});

test("the result that fills the journal is recorded, and no function is called after it", async (t) => {
  let calls = 0;
  const job = await launch(t, routesOf(async (e) => {
    for (let i = 0; ; i++) {
      await e.run(`step ${i}`, () => (calls++, "x".repeat(260_000)));
    }
  }));
  await assert.rejects(job.result(), /"step 33" was not called, because the journal has reached its limit of 8 MiB/);
  await requeue(job);
  assert.equal(calls, 33);
});

test("until the upgrade to 0.6.0 is finished, a job that catches an error waits before any further effect", async (t) => {
  let failed: Failed | undefined;
  const hideLevel: Interceptor = (next) => async (request) => {
    const outcome = isMessage(request.message, CompleteRequestSchema) ? request.message.items[0]!.outcome : undefined;
    failed ??= outcome?.case === "failed" ? outcome.value : undefined;
    const response = await next(request);
    if (isMessage(response.message, ClaimResponseSchema)) {
      response.message.leases.forEach((lease) => (lease.level = 5));
      response.message.suggestExchange = false;
    }
    return response;
  };
  let calls = 0;
  await launchWith(t, connect(server.address, { interceptors: [hideLevel] }), async (e) => {
    await e.run("charge", () => Promise.reject(new Error("declined"))).catch(() => {});
    await e.run("refund", () => calls++);
  });
  await eventually(() => failed !== undefined, () => "the attempt fails");
  assert.match(failed!.error, /"charge", finish the upgrade of all nodes to version 0.6.0/);
  assert.deepEqual([calls, failed!.waitForUpgrade?.seconds], [0, 3600n]);
});

for (const isLost of [true, false]) {
  test(`a worker that thaws after its lease time ${isLost ? "starts no step" : "continues if it still has the lease"}`, async (t) => {
    const [frozen, thawed] = [gate(), gate()];
    const ran: number[] = [];
    const job = await launchWith(t, connect(server.address), async (e) => {
      await e.run("first", () => 1);
      frozen.open();
      await thawed.opened;
      return e.run("second", () => ran.push(e.attempt));
    }, { lease: durationFromMs(3_600_000) }, { concurrency: 1 });
    await frozen.opened;
    await jump(isLost ? 3_600_001 : 1);
    const now = performance.now.bind(performance);
    t.mock.method(performance, "now", () => now() + 3_600_001);
    thawed.open();
    await jump(60_000);
    await job.result();
    assert.deepEqual(ran, [isLost ? 2 : 1]);
  });
}
