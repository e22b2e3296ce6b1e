import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { durationFromMs, Kind, route, Suspended, Worker, type Execution } from "@carillon-scheduler/client/node";
import { eventually, quiet, startVirtualServer } from "./server.js";

const { client } = await startVirtualServer();
const parent = new Kind<void, void>("parent");

// Only Suspended is tolerated as an unhandled rejection, so any other error in a branch that is not yet awaited would end the process.
for (const cause of ["interruption", "failure"]) {
  test(`a waiting branch is rejected with Suspended after the attempt's ${cause}`, async (t) => {
    const stop = new AbortController();
    let rejection: unknown;
    const body = async (e: Execution, signal: AbortSignal) => {
      const child = await e.start("child", { queue: "unserved" });
      const branch = child.result().catch((error: unknown) => (rejection = error));
      await e.run("slow", () => (cause === "failure" ? "x".repeat(300_000) : (stop.abort(), once(signal, "abort").then(() => {}))));
      await branch;
    };
    const job = await parent.enqueue(client, undefined, { queue: cause });
    await client.cluster.advanceClock({ goal: { case: "by", value: durationFromMs(1) } });
    const handler = route(parent.handle((_, e, signal) => body(e, signal)));
    const ended = new Worker(client, { queues: [cause], logger: quiet, graceMs: 0 }, handler).run(stop.signal);
    t.after(() => (stop.abort(), ended));
    await eventually(() => rejection !== undefined, () => "the branch is rejected");
    assert.ok(rejection instanceof Suspended);
    if (cause === "failure") {
      await assert.rejects(job.result(), /the limit is 262144/);
    } else {
      await ended;
      assert.equal((await client.executions.listExecutions({ jobId: job.id })).executions[0]!.suspension, undefined);
    }
  });
}
