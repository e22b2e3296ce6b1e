import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { watchSignals } from "../src/signals.js";
import { Queue } from "./queue.js";
import { eventually, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { setImmediate } = globalThis;
const nextIteration = () => new Promise((resolve) => setImmediate(resolve));

/** Watches signals on a virtual clock. */
function watch(t: TestContext) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  return watchSignals();
}

test("signals count as one until 200 ms have passed", async (t) => {
  const signals = watch(t);
  t.after(() => signals.close());
  process.emit("SIGINT");
  t.mock.timers.tick(199);
  await nextIteration();
  process.emit("SIGTERM");
  assert.deepEqual([signals.stop.aborted, signals.hurry.aborted], [true, false]);
  t.mock.timers.tick(1);
  process.emit("SIGTERM"); // It has waited for a blocked event loop.
  assert.equal(signals.hurry.aborted, false);
  await nextIteration();
  process.emit("SIGTERM");
  assert.equal(signals.hurry.aborted, true);
});

test("a repeated signal does not kill a process whose worker has already stopped", async (t) => {
  const before = process.listenerCount("SIGTERM");
  const signals = watch(t);
  process.emit("SIGTERM");
  signals.close();
  assert.equal(process.listenerCount("SIGTERM"), before + 1);
  t.mock.timers.tick(200);
  await nextIteration();
  assert.equal(process.listenerCount("SIGTERM"), before);
});

test("a worker that gets two signals at once lets its handler finish", async (t) => {
  const q = new Queue(t, server);
  const id = await q.add("blockAndWait");
  const worker = q.spawn({ graceMs: 600_000 });
  await q.blocked();
  process.kill(worker.pid, "SIGINT");
  process.kill(worker.pid, "SIGTERM");
  q.unblock();
  assert.deepEqual(await worker.ended, [0, null]);
  assert.equal(Buffer.from((await q.reaches(id, "SUCCEEDED")).result).toString(), '"not interrupted"');
});

test("a later signal ends the grace", async (t) => {
  const q = new Queue(t, server);
  const id = await q.add("obey", { retry: { maxAttempts: 2 } });
  const worker = q.spawn({ graceMs: 600_000 });
  await q.reaches(id, "LEASED");
  await eventually(async () => process.kill(worker.pid, "SIGTERM") && (await q.get(id)).deadline === undefined, () => "it is released");
  await q.reaches(id, "READY");
});
