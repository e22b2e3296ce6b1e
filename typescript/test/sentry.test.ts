import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { durationFromMs, type JobOptions } from "@carillon-scheduler/client/node";
import { Collector } from "./collector.js";
import { Queue, type ProgramOptions } from "./queue.js";
import { eventually, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const twice: JobOptions = { retry: { maxAttempts: 2, firstDelay: durationFromMs(1), maxDelay: durationFromMs(1) } };
const preloaded = { NODE_OPTIONS: "--import ./dist/test/sentry-setup.js" };

/** Starts a worker with the real Sentry. Its `stop` waits for a number of events, and returns all that have arrived after it has exited. */
async function start(t: TestContext, options: ProgramOptions, env: NodeJS.ProcessEnv = {}) {
  const collector = await Collector.start(t);
  const q = new Queue(t, server);
  const worker = q.spawn({ module: "./sentry-handlers.js", leaseMs: 3_600_000, ...options }, { ...env, COLLECTOR: collector.host });
  const ends = async (name: string, state: Parameters<Queue["reaches"]>[1], job: JobOptions = {}) => {
    const id = await q.add(name, job);
    const ticking = setInterval(() => void q.advance(1).catch(() => {}), 50);
    await q.reaches(id, state).finally(() => clearInterval(ticking));
    return id;
  };
  const stop = async (count: number) => {
    await eventually(() => collector.events.length >= count, () => `${count} events, not ${collector.events.length}\n${q.log}`);
    process.kill(worker.pid, "SIGTERM");
    await worker.ended;
    return collector.events.map(({ tags = {}, breadcrumbs = [], exception }) => ({ tags, breadcrumbs, error: exception.values.at(-1)! }));
  };
  return { q, ends, stop };
}

const setups: Record<string, [ProgramOptions, NodeJS.ProcessEnv?]> = {
  "in the worker": [{}],
  "in a process, with Sentry preloaded": [{ mode: "process" }, preloaded],
  "in a thread, with Sentry preloaded": [{ mode: "thread" }, preloaded],
  "in a process, with Sentry only in its module": [{ mode: "process" }],
  "in a thread, with Sentry only in its module": [{ mode: "thread" }],
};

for (const [name, [options, env]] of Object.entries(setups)) {
  test(`Sentry gets one event for each dead letter and no other, of a handler ${name}`, async (t) => {
    const { ends, stop } = await start(t, { ...options, concurrency: 1 }, env);
    await ends("recover", "SUCCEEDED", twice);
    await ends("snooze", "RETRYING");
    await ends("suspend", "RETRYING");
    const expected = [
      [await ends("fail", "DEAD", twice), "fail", "2", "RangeError"],
      [await ends("fatal", "DEAD", twice), "fatal", "1", "NonRetryable"],
      [await ends("shared", "DEAD"), "shared", "1", "Error"],
      [await ends("shared", "DEAD"), "shared", "1", "Error"],
    ];
    if (options.mode) {
      expected.push([await ends("uncaught", "DEAD", twice), "uncaught", "2", "Error"]);
    }
    const events = await stop(expected.length);
    const names = ["carillon.execution_id", "carillon.task", "carillon.attempt"];
    const seen = events.map(({ tags, error }) => [...names.map((name) => tags[name]), error.type]);
    assert.deepEqual(seen.sort(), expected.sort());
    const { error } = events.find(({ tags }) => tags["carillon.task"] === "fail")!;
    assert.equal(error.value, "attempt 2");
    assert.match(error.stacktrace!.frames.at(-1)!.filename, /sentry-handlers\.js$/);
  });
}

for (const [name, [options, env]] of Object.entries(setups)) {
  test(`an event has no breadcrumbs of other work, with a handler ${name}`, async (t) => {
    const { ends, stop } = await start(t, { ...options, concurrency: 1 }, env);
    await ends("crumb", "DEAD");
    await ends("crumb", "DEAD");
    for (const { breadcrumbs, error } of await stop(2)) {
      const messages = breadcrumbs.map(({ message }) => message);
      assert.deepEqual(messages, options.mode ? [] : [`of ${error.value}`]);
    }
  });
}

test("an event has the tags of its own handler only, and an error that the handler has reported is not sent again", async (t) => {
  const { ends, stop } = await start(t, {});
  for (const name of ["tag", "fatal", "reported"]) {
    await ends(name, "DEAD");
  }
  const seen = (await stop(3)).map(({ tags, error }) => [error.value, tags.customer]);
  assert.deepEqual(seen.sort(), [["attempt 1", "ada"], ["fatal", undefined], ["reported", undefined]]);
});

test("a burst of equal dead letters, larger than Sentry's buffer, loses no event", async (t) => {
  const { q, stop } = await start(t, { concurrency: 150 });
  const job = { queue: q.name, headers: { handler: "fatal" } };
  await server.client.jobs.batchCreateJobs({ items: Array.from({ length: 150 }, () => ({ job })) });
  await q.advance(1);
  assert.equal(new Set((await stop(150)).map(({ tags }) => tags["carillon.execution_id"])).size, 150);
});

test("of attempts that the server has timed out, only a last one is reported, and a cancelled one is not", async (t) => {
  const { q, stop } = await start(t, { leaseMs: 1000 });
  const cancelled = await q.add("obey");
  await q.reaches(cancelled, "LEASED");
  await server.client.executions.cancelExecution({ id: cancelled });
  await q.reaches(cancelled, "CANCELLED");
  const attemptTimeout = durationFromMs(1000);
  const retried = await q.add("obey", { attemptTimeout, retry: { maxAttempts: 2, firstDelay: durationFromMs(60_000) } });
  const last = await q.add("obey", { attemptTimeout });
  for (const id of [retried, last]) {
    await eventually(async () => (await q.get(id)).attempts.length > 0, () => `${id} has started`);
  }
  await q.advance(2000);
  await q.reaches(last, "DEAD");
  assert.deepEqual((await stop(1)).map(({ tags }) => tags["carillon.execution_id"]), [last]);
});

for (const mode of [undefined, "process"] as const) {
  test(`a last attempt that ignores its timeout is reported, in ${mode ? "a process" : "the worker"}`, async (t) => {
    const { q, stop } = await start(t, { mode, stuckAfterMs: 1, graceMs: 0 });
    const id = await q.add("hang", { attemptTimeout: durationFromMs(1000) });
    // A worker that ends because of a stuck handler throws, which Sentry reports as the crash of the program.
    const events = (await stop(1)).filter(({ error }) => !error.value.includes("cannot be stopped"));
    assert.deepEqual(events.map(({ tags }) => tags["carillon.execution_id"]), [id]);
    assert.match(events[0]!.error.value, mode ? /SIGKILL/ : /timed out/);
  });
}
