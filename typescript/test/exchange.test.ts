// Exchanges, against a server with a backlog that fails as each test says.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { ConnectError } from "@connectrpc/connect";
import { Carillon, Code, durationFromMs, Worker } from "@carillon-scheduler/client";
import { ExchangeService, WorkerService, type ClaimRequest, type CompleteItem } from "@carillon-scheduler/client/v1";
import { useVirtualClock } from "./clock.js";
import { eventually, nodeWith } from "./server.js";

const jobs = 50;
const concurrency = 10;

/** Runs a worker until all jobs are complete, checks that each ran once, and returns the numbers of calls. */
async function drain(t: TestContext, fault?: "not suggested" | "refused" | "lost response" | "failed claim") {
  useVirtualClock(t);
  const ready = Array.from({ length: jobs }, (_, i) => ({ executionId: `e${i}`, leaseToken: "t", leaseLength: durationFromMs(60_000) }));
  const granted = new Map<string, typeof ready>();
  const completed = new Set<string>();
  const calls = { exchanges: 0, completes: 0 };
  const grant = ({ claimId, firstTry, maxExecutions }: ClaimRequest) => {
    const leases = (!firstTry && granted.get(claimId)) || ready.splice(0, maxExecutions);
    granted.set(claimId, leases);
    return { leases, suggestExchange: fault !== "not suggested" && leases.length === maxExecutions };
  };
  const accept = (items: CompleteItem[]) => items.map(({ executionId }) => (completed.add(executionId), {}));
  const transport = nodeWith(({ service }) => {
    service(WorkerService, {
      async claim(request, { signal }) {
        if (ready.length === 0 && request.firstTry) {
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
        }
        return grant(request);
      },
      complete: ({ items }) => (calls.completes++, { results: accept(items) }),
    });
    service(ExchangeService, {
      exchange({ items, claim }) {
        calls.exchanges++;
        if (fault === "refused") {
          throw new ConnectError("no such call", Code.Unimplemented);
        }
        const response = { results: accept(items), claim: grant(claim!) };
        if (fault === "lost response") {
          throw new ConnectError("lost", Code.Unavailable);
        }
        return fault === "failed claim" ? { results: response.results, claimError: { code: "unavailable" } } : response;
      },
    });
  });
  const stop = new AbortController();
  let [started, running, peak] = [0, 0, 0];
  const config = { queues: ["q"], concurrency, logger: { info() {}, warn() {}, error() {} } };
  const run = new Worker(new Carillon([transport]), config, async () => {
    started++;
    peak = Math.max(peak, ++running);
    await new Promise((resolve) => setTimeout(resolve, 10));
    running--;
  }).run(stop.signal);
  try {
    await eventually(() => completed.size === jobs, () => `${completed.size} jobs are complete`, 10_000);
  } finally {
    stop.abort();
    await run;
  }
  assert.deepEqual([started, peak], [jobs, concurrency]);
  return calls;
}

test("a busy worker makes one call per batch", async (t) => {
  assert.deepEqual(await drain(t), { exchanges: 5, completes: 0 });
});

for (const [fault, exchanges] of [["not suggested", 0], ["refused", 1], ["lost response", 1], ["failed claim", 5]] as const) {
  test(`a worker falls back to separate calls: ${fault}`, async (t) => {
    assert.equal((await drain(t, fault)).exchanges, exchanges);
  });
}
