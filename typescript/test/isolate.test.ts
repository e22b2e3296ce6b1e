import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { durationFromMs, isolate } from "@carillon-scheduler/client/node";
import { Outcome } from "@carillon-scheduler/client/v1";
import { timing } from "../src/isolate/timing.js";
import { Queue } from "./queue.js";
import { startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const unruly = new URL("./unruly.js", import.meta.url);
const attemptTimeout = durationFromMs(1000);


function extend(t: TestContext, limit: keyof typeof timing): void {
  const before = timing[limit];
  timing[limit] = 120_000;
  t.after(() => void (timing[limit] = before));
}

for (const mode of ["process", "thread"] as const) {
  test(`a ${mode} is reused until it reaches a limit`, async (t) => {
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, maxJobs: 2, maxMemoryBytes: 190 << 20 }));
    const children = [await q.run("identity"), await q.run("identity"), await q.run("leak"), await q.run("identity")];
    assert.deepEqual(children.map((child) => children.indexOf(child)), [0, 0, 2, 3]);
  });

  test(`a module in a ${mode} sees the worker's arguments, and nothing of how it was started`, async (t) => {
    const q = new Queue(t, server);
    q.spawn({ mode });
    assert.deepEqual(await q.run("environment"), { globals: [], hasScript: true, args: 1, flags: [] });
  });

  test(`a ${mode} that crashes fails only its own job`, async (t) => {
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode }));
    const healthy = await q.add("block");
    await q.blocked();
    const crashes = { exit: /exited with code 3/, uncaught: /nobody catches this/, ...(mode === "process" && { kill: /killed by SIGKILL/ }) };
    for (const [kind, error] of Object.entries(crashes)) {
      assert.match((await q.reaches(await q.add(kind), "DEAD")).error, error);
    }
    q.unblock();
    await q.reaches(healthy, "SUCCEEDED");
  });

  test(`a ${mode} is killed after a cancellation or a timeout, and is not stuck`, async (t) => {
    extend(t, "exitMs");
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode }), { concurrency: 1, leaseMs: 1000, stuckAfterMs: 1 });
    const id = await q.add("block");
    await q.blocked();
    await server.client.executions.cancelExecution({ id });
    await q.reaches(id, "CANCELLED");
    assert.equal((await q.reaches(await q.add("block", { attemptTimeout }), "DEAD")).attempts.at(-1)!.outcome, Outcome.TIMED_OUT);
    assert.match(q.log, /caused by: Error: the worker ended it.*timed out/);
    assert.doesNotMatch(q.log, /cannot be stopped/);
  });

  test(`a ${mode} that obeys its signal reports its own error`, async (t) => {
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, killAfterMs: 120_000 }), { concurrency: 1, leaseMs: 600_000 });
    assert.match((await q.reaches(await q.add("obey", { attemptTimeout }), "DEAD")).error, /obeyed: true/);
  });

  for (const kind of ["blockWithSubprocess", "blockWithDetached", "blockWithGrandchild", "blockInSubprocess"]) {
    test(`killing a ${mode} leaves no subprocess: ${kind}`, async (t) => {
      const q = new Queue(t, server);
      void q.work(isolate(unruly, { mode, killAfterMs: 0 }), { leaseMs: 1000 });
      const id = await q.add(kind);
      const subprocess = await q.blocked();
      await server.client.executions.cancelExecution({ id });
      await q.dies(subprocess);
      await q.reaches(id, "CANCELLED");
    });
  }

  test(`the subprocess of a ${mode} that crashes or is replaced ends with it`, async (t) => {
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, maxJobs: 1 }));
    await q.dies((await q.run("leaveSubprocess")) as number);
    await q.reaches(await q.add("crashWithSubprocess"), "DEAD");
    await q.dies(await q.blocked());
  });

  test(`a ${mode} that waits for a subprocess is interrupted, so that it cleans up before it is killed`, async (t) => {
    // Each timer of half the grace fires at once, and the kill never comes.
    const killAfterMs = 86_400_000;
    const { setTimeout } = globalThis;
    t.mock.method(globalThis, "setTimeout", (fn: () => void, ms: number) => setTimeout(fn, ms === killAfterMs / 2 ? 0 : ms));
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, killAfterMs }), { leaseMs: 1000 });
    const id = await q.add("cleanUpAfterSubprocess");
    await q.blocked();
    await server.client.executions.cancelExecution({ id });
    await q.reaches(id, "CANCELLED");
    assert.ok(existsSync(`${q.gate}.cleaned`));
  });

  test(`a ${mode} that ignores its signal runs its listeners for "exit" when it is killed`, async (t) => {
    extend(t, "listenersMs");
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, killAfterMs: 0 }), { leaseMs: 1000 });
    const id = await q.add("cleanUpAtExit");
    await q.blocked();
    await server.client.executions.cancelExecution({ id });
    await q.reaches(id, "CANCELLED");
    assert.ok(existsSync(`${q.gate}.cleaned`));
  });

  test(`what a ${mode} prints appears although it then blocks`, async (t) => {
    const q = new Queue(t, server);
    await q.add("printAndBlock");
    q.spawn({ mode });
    await q.logs(/first line\nsecond line é\nthird line\n/);
  });
}

test("a module that cannot be used fails the worker before it claims", async (t) => {
  const q = new Queue(t, server);
  await assert.rejects(q.work(isolate(`${q.dir}/missing.js`)), /cannot load .*Cannot find module/);
  await assert.rejects(q.work(isolate("data:text/javascript,export default 1", { mode: "thread" })), /default export must be a handler/);
  assert.throws(() => isolate("./tasks.js"), /a URL or an absolute path/);
  assert.throws(() => isolate(unruly, { mode: "fork" as never }), /mode: /);
  assert.throws(() => isolate(unruly, { maxJobs: 0 }), /maxJobs: /);
  assert.throws(() => isolate(unruly, { maxMemoryBytes: 0 }), /maxMemoryBytes: /);
  assert.throws(() => isolate(unruly, { killAfterMs: -1 }), /killAfterMs: /);
  assert.throws(() => isolate(unruly, { killAfterMs: 2 ** 31 }), /killAfterMs: /);
  isolate(unruly, { killAfterMs: 2 ** 31 - 1 });
});

test("a blocked child and its subprocess die with the worker", async (t) => {
  const q = new Queue(t, server);
  await q.add("blockWithSubprocess");
  const worker = q.spawn({ mode: "process" });
  const subprocess = await q.blocked();
  process.kill(worker.pid, "SIGKILL");
  await q.dies(subprocess);
  await worker.ended; // It waits for the child too, which shares the worker's standard error.
});

test("a signal to every process stops the worker gracefully", async (t) => {
  const q = new Queue(t, server);
  const id = await q.add("block");
  const worker = q.spawn({ mode: "process", graceMs: 600_000 });
  process.kill(await q.blocked(), "SIGTERM");
  process.kill(-worker.pid, "SIGTERM");
  await q.logs(/stopping/);
  q.unblock();
  assert.deepEqual(await worker.ended, [0, null]);
  await q.reaches(id, "SUCCEEDED");
});
