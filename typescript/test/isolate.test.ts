import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { durationFromMs, isolate } from "@carillon-scheduler/client/node";
import { Outcome } from "@carillon-scheduler/client/v1";
import { timing } from "../src/isolate/child.js";
import { Queue } from "./queue.js";
import { eventually, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const unruly = new URL("./unruly.js", import.meta.url);
const attemptTimeout = durationFromMs(1000);

const run = async (q: Queue, kind: string) => Buffer.from((await q.reaches(await q.add(kind), "SUCCEEDED")).result).toString();
const dies = (pid: number) =>
  eventually(() => !existsSync(`/proc/${pid}`) || /\) Z /.test(readFileSync(`/proc/${pid}/stat`, "utf8")), () => `process ${pid} has ended`);

function extend(t: TestContext, limit: keyof typeof timing): void {
  const before = timing[limit];
  timing[limit] = 120_000;
  t.after(() => void (timing[limit] = before));
}

for (const mode of ["process", "thread"] as const) {
  test(`a ${mode} is reused until it reaches a limit`, async (t) => {
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode, maxJobs: 2, maxMemoryBytes: 190 << 20 }));
    const children = [await run(q, "identity"), await run(q, "identity"), await run(q, "leak"), await run(q, "identity")];
    assert.deepEqual(children.map((child) => children.indexOf(child)), [0, 0, 2, 3]);
  });

  test(`a module in a ${mode} sees the worker's arguments, and nothing of how it was started`, async (t) => {
    const q = new Queue(t, server);
    q.spawn({ mode });
    assert.deepEqual(JSON.parse(await run(q, "environment")), { globals: [], hasScript: true, args: 1, flags: [] });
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
    extend(t, "killAfterMs");
    const q = new Queue(t, server);
    void q.work(isolate(unruly, { mode }), { concurrency: 1, leaseMs: 600_000 });
    assert.match((await q.reaches(await q.add("obey", { attemptTimeout }), "DEAD")).error, /obeyed: true/);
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
});

test("a blocked child and its subprocess die with the worker", async (t) => {
  const q = new Queue(t, server);
  await q.add("blockWithSubprocess");
  const worker = q.spawn({ mode: "process" });
  const subprocess = await q.blocked();
  process.kill(worker.pid, "SIGKILL");
  await dies(subprocess);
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
