// The server's clock is virtual, and the worker's is real.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { durationFromMs, timestampMs } from "@carillon-scheduler/client/node";
import { ExecutionState, Outcome } from "@carillon-scheduler/client/v1";
import { Queue } from "./queue.js";
import { eventually, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const options = { attemptTimeout: durationFromMs(1000), retry: { maxAttempts: 2, firstDelay: durationFromMs(3_600_000) } };

async function outlastsTimeout(q: Queue, id: string): Promise<boolean> {
  const { deadline, attemptDeadline } = await q.get(id);
  return timestampMs(deadline!) > timestampMs(attemptDeadline!);
}

test("the retry waits for a handler that has timed out, whose error is stored", async (t) => {
  const q = new Queue(t, server);
  const id = await q.add("any", options);
  const mayEnd = new AbortController();
  t.after(() => mayEnd.abort());
  let hasTimedOut = false;
  const handler = async (_: unknown, signal: AbortSignal) => {
    await once(signal, "abort");
    hasTimedOut = true;
    await once(mayEnd.signal, "abort");
    throw new Error("the program was killed");
  };
  void q.work(handler, { stuckAfterMs: 600_000 });
  await eventually(
    () => hasTimedOut,
    () => "the handler has timed out",
  );
  await eventually(
    () => outlastsTimeout(q, id),
    () => "the lease is renewed",
  );
  await q.advance(10_000);
  assert.equal((await q.get(id)).state, ExecutionState.LEASED);
  mayEnd.abort();
  const [attempt] = (await q.reaches(id, "RETRYING")).attempts;
  assert.deepEqual([attempt!.outcome, attempt!.error], [Outcome.TIMED_OUT, "attempt timed out after 1s: the program was killed"]);
});

test("the retry waits for a handler that blocks the event loop, whose success counts", async (t) => {
  const q = new Queue(t, server);
  const id = await q.add("block", options);
  q.spawn({ leaseMs: 60_000, stuckAfterMs: 600_000 });
  await q.blocked();
  await eventually(
    () => outlastsTimeout(q, id),
    () => "the lease is renewed",
  );
  await q.advance(10_000);
  q.unblock();
  assert.equal((await q.reaches(id, "SUCCEEDED")).attempts.length, 1);
});

for (const kind of ["hang", "block"]) {
  test(`the retry does not wait for a handler that is stuck: ${kind}`, async (t) => {
    const q = new Queue(t, server);
    const id = await q.add(kind, options);
    q.spawn({ leaseMs: 3_600_000, stuckAfterMs: 1, maxStuck: -1 });
    assert.equal((await q.reaches(id, "RETRYING")).error, "attempt timed out after 1s: the handler cannot be stopped");
  });
}
