import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, Kind, NonRetryable, ResultTruncated, route } from "@carillon-scheduler/client";
import { durationFromMs, isolate } from "@carillon-scheduler/client/node";
import { ExecutionState, StepCondition, StepState } from "@carillon-scheduler/client/v1";
import readItems from "./items-handler.js";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;

const range = new Kind<number, number>("range");
const square = new Kind<number, number>("square", { queue: "squares" });
const echo = new Kind<unknown, unknown>("echo");

const seen: string[] = [];
const handler = route(
  range.handle((n) => n),
  echo.handle((value, { step, item }) => ({ value, step, item })),
  square.handle((n, { queue, step, item }) => {
    seen.push(`${queue} ${step} ${item}`);
    return n === 2 ? Promise.reject(new NonRetryable("not two")) : n * n;
  }),
);
server.work({ queues: ["default", "squares"], logger: quiet }, handler);

const numbers = range.step();
const squares = square.step({ name: "each", forEach: numbers, parallelism: 1 });
const workflow = new Kind<number, unknown>("workflow", {
  steps: [
    numbers,
    squares,
    { name: "echo", after: ["each"], payloadFrom: ["range", "each"] },
    echo.step({ name: "alert", after: [squares], when: StepCondition.FAILED, args: "help" }),
  ],
});

test("steps are routed by their kinds or their names, and pass results on", async () => {
  const job = await workflow.enqueue(client, 2);
  await server.advance(1);
  assert.deepEqual(await job.result(), { value: { range: 2, each: { count: 2 } }, step: "echo" });
  assert.deepEqual(seen, ["squares each 0", "squares each 1"]);
});

test("a failed item fails the run, whose steps can be listed", async () => {
  const job = await workflow.enqueue(client, 4);
  await server.advance(1);
  await assert.rejects(job.result(), /ended as dead.*not two/);
  const { id } = await client.waitForJob(job.id);
  const { steps, executions } = await client.executions.listSteps({ id, failedOnly: true });
  assert.deepEqual(steps.map(({ state }) => state), [StepState.SUCCEEDED, StepState.FAILED, StepState.SKIPPED, StepState.SUCCEEDED]);
  assert.deepEqual(executions.map(({ step, item }) => [step, item]), [["each", 2]]);
});

test("a failed run is repaired with the job's new payload and a repeated step", async () => {
  const job = await workflow.enqueue(client, 3);
  await server.advance(1);
  const { id } = await client.waitForJob(job.id);
  await client.jobs.updateJob({ id: job.id, job: { payloadJson: "1" } });
  await client.executions.requeueDeadLetters({ executionIds: [id], useCurrentDefinition: true, repeatSteps: ["range"] });
  assert.deepEqual(await job.result(), { value: { range: 1, each: { count: 1 } }, step: "echo" });
});

test("a step that returns undefined or null has no items", async (t) => {
  t.after(server.work({ queues: ["empty"] }, route(echo.handle((n) => (n === 0 ? undefined : null)))));
  const steps = [{ name: "echo" }, { name: "each", after: ["echo"], forEach: "echo" }];
  for (const n of [0, 1]) {
    const job = await workflow.enqueue(client, n, { queue: "empty", steps });
    await server.advance(1);
    assert.deepEqual(await job.result(), { count: 0 });
  }
});

test("a run is not finished while a step without a handler is retried", async () => {
  const { id } = await client.jobs.createJob({ job: { steps: [{ name: "unknown" }], retry: { maxAttempts: 2 } } });
  await server.advance(1);
  const { finished, execution } = await client.activity.waitJob({ id, wait: {} });
  assert.deepEqual([finished, execution?.state], [false, ExecutionState.RUNNING]);
  const [run] = await Promise.all([client.waitForJob(id), server.advance(60_000)]);
  assert.match(run.error, /no handler is named "unknown" \(the step's name\)/);
});

test("a step whose name has no route goes to the route for jobs without a kind", async (t) => {
  t.after(server.work({ queues: ["fallback"] }, route(range.handle((n) => n + 1), { kind: "", handler: () => "7" })));
  const steps = [{ name: "other" }, { name: "range", after: ["other"], payloadFrom: ["other"] }];
  const job = await workflow.enqueue(client, 0, { queue: "fallback", steps });
  await server.advance(1);
  assert.equal(await job.result(), 8);
});

test("mistakes are found by the compiler, the kind or the server", async () => {
  const shout = new Kind<string, string[]>("shout");
  shout.step({ forEach: shout.step() });
  // @ts-expect-error The items are numbers.
  shout.step({ forEach: numbers });
  // @ts-expect-error The result of a fan-out is its count.
  square.step({ payloadFrom: squares });
  assert.throws(() => workflow.step(), /cannot be a step/);
  await assert.rejects(workflow.enqueue(client, 1, { steps: [squares] }), { code: Code.InvalidArgument, message: /"each".*unknown step "range"/ });
});

for (const [mode, count] of [["worker", 101], ["process", 3], ["thread", 3]] as const) {
  test(`a step in a ${mode} reads the error and the items of its ancestor`, async () => {
    const handle = mode === "worker" ? readItems : isolate(new URL("./items-handler.js", import.meta.url), { mode });
    server.work({ queues: [mode], concurrency: mode === "worker" ? 50 : 1, logger: quiet }, handle);
    const values = Array.from({ length: count }, (_, i) => 10 + i);
    const steps = [{ name: "list" }, { name: "each", after: ["list"], forEach: "list" }, { name: "sum", after: ["each"], when: StepCondition.CLEANUP }];
    const job = await new Kind<number[]>("items", { queue: mode, steps, runTimeout: durationFromMs(3_600_000) }).enqueue(client, values);
    await server.advance(1);
    const { executions } = await client.executions.listSteps({ id: (await client.waitForJob(job.id)).id, step: "sum" });
    const items = values.map((value, i) => [i, value, i === 1 || 2 * value]);
    assert.deepEqual(JSON.parse(Buffer.from(executions[0]!.result).toString()), ["each", true, true, items]);
  });
}

test("a truncated item fails where it is read", async (t) => {
  const sizes = new Kind<void, number[]>("sizes");
  const fill = new Kind<number, string>("fill");
  const read = new Kind<void, number>("read").handle(async (_, e) => {
    let length = 0;
    for await (const item of e.items<number, string>("fill")) {
      if (item.index === 0) {
        assert.throws(() => item.resultBytes, ResultTruncated);
        assert.throws(() => item.result(), NonRetryable);
      } else {
        length += item.result().length;
      }
    }
    return length;
  });
  const handlers = [sizes.handle(() => [300_000, 3]), fill.handle((n) => "x".repeat(n)), read];
  t.after(server.work({ queues: ["large"], logger: quiet }, route(...handlers)));
  const steps = [{ name: "sizes" }, { name: "fill", after: ["sizes"], forEach: "sizes" }, { name: "read", after: ["fill"] }];
  const job = await new Kind<void, number>("large", { queue: "large", steps, retry: { maxAttempts: 1 } }).enqueue(client);
  await server.advance(1);
  assert.equal(await job.result(), 3);
});
