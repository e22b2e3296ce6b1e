// Runs generated handlers undisturbed, with forced replays, and with a crash or a cancellation at each point.
// CARILLON_SEEDS=100-200 selects other handlers.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { durationFromMs, Kind, NonRetryable, route, type Execution } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import type { JournalStore } from "../src/durable/store.js";
import { client, day, executionOf, server } from "./durable-jobs.js";
import { child, generate, perform, seeded, type Program } from "./durable-programs.js";
import { quiet } from "./server.js";

/** What happens at one of a job's writes. A crash loses the write or only its response, and the attempt with it. */
type Fault = { at: number; what: "lost write" | "lost response" | "cancellation" };

// Without jitter all the retries are due together, so the clock advances in few steps.
const retry = { jitterThousandths: 0 };
const generated = new Kind<number, string>("generated", { cleanupTimeout: durationFromMs(day), retry });

/** One job, and what its attempts have done. */
class Trial {
  readonly traces: string[][] = [];
  readonly repeated: string[] = [];
  writes = 0;
  readonly #calls = new Map<string, number>();
  readonly #recorded = new Set<string>();
  readonly #finished = new Set<string>();

  constructor(
    readonly program: Program,
    readonly fault?: Fault,
  ) {}

  handle(e: Execution): Promise<string> {
    const trace: string[] = [];
    this.traces.push(trace);
    this.#intercept(e);
    return perform(this.program, e, {
      client,
      see: (event) => trace.push(event),
      call: (name) => this.#call(name),
      isRecorded: (name) => this.#recorded.has(name),
    });
  }

  #call(name: string): number {
    if (this.#finished.has(name)) {
      this.repeated.push(name);
    }
    const calls = this.#calls.get(name) ?? 0;
    this.#calls.set(name, calls + 1);
    return calls;
  }

  /** An interceptor of the client cannot do this, because the writes of many jobs share a request. */
  #intercept(e: Execution): void {
    const delivery = Reflect.get(e, Symbol.for("carillon.delivery")) as { openJournal(): { store: JournalStore } };
    const { store } = delivery.openJournal();
    const record = store.record.bind(store);
    store.record = async (name, entry) => {
      const what = this.writes++ === this.fault?.at ? this.fault.what : undefined;
      assert.notEqual(what, "lost write");
      if (what === "cancellation") {
        await client.executions.cancelExecution({ id: e.id });
      }
      const stored = await record(name, entry);
      this.#recorded.add(name);
      if (stored.entries[0]!.finishOrder > 0) {
        this.#finished.add(name);
      }
      assert.notEqual(what, "lost response");
      return stored;
    };
  }

  async check(jobId: string): Promise<void> {
    const { state, error } = await executionOf(jobId);
    const context = JSON.stringify({ error, fault: this.fault, program: this.program, traces: this.traces });
    const isCancelled = this.fault?.what === "cancellation" && this.writes > this.fault.at;
    assert.equal(ExecutionState[state], isCancelled ? "CANCELLED" : "SUCCEEDED", context);
    assert.deepEqual(this.repeated, [], context);
    const longest = this.traces.reduce((a, b) => (b.length > a.length ? b : a));
    assert.ok(longest.some((event) => event.startsWith("top ")), context);
    for (const trace of this.traces) {
      assert.deepEqual(trace, longest.slice(0, trace.length), context);
    }
  }
}

async function runAll(t: TestContext, queue: string, trials: Trial[], forceReplay = false): Promise<void> {
  const handler = route(
    generated.handle((index, e) => trials[index]!.handle(e)),
    child.handle((fails, e) => (fails ? Promise.reject(new NonRetryable("unlucky")) : e.jobId)),
  );
  t.after(server.work({ queues: [queue], logger: quiet, concurrency: 100, lingerMs: 20 }, handler, { forceReplay }));
  const jobs = await Promise.all(trials.map((_, index) => generated.enqueue(client, index, { queue })));
  await server.advance(day / 2);
  await Promise.all(jobs.map(({ id }, index) => trials[index]!.check(id)));
}

const [first = 1, last = 30] = process.env.CARILLON_SEEDS?.split("-").map(Number) ?? [];
const seeds = Array.from({ length: last - first + 1 }, (_, i) => first + i);
const hasOrdinaryWork = (seed: number) => seed % 2 === 0;
const programs = seeds.map((seed) => generate(seeded(seed), hasOrdinaryWork(seed)));

test("generated handlers see the same in every attempt, whichever write a crash or a cancellation meets", async (t) => {
  const undisturbed = programs.map((program) => new Trial(program));
  await runAll(t, "undisturbed", undisturbed);
  const disturbed = undisturbed.flatMap(({ program, writes }, i) => {
    const faults = Array.from({ length: writes }, (_, at): Fault => ({ at, what: (at + i) % 2 ? "lost write" : "lost response" }));
    // Before the first write there is no journal, and a cancellation needs no cleanup.
    const cancellations = hasOrdinaryWork(seeds[i]!) ? [] : faults.slice(2).map(({ at }): Fault => ({ at, what: "cancellation" }));
    return [...faults, ...cancellations].map((fault) => new Trial(program, fault));
  });
  await runAll(t, "disturbed", disturbed);
});

test("generated handlers see the same with a replay before each outcome", async (t) => {
  await runAll(t, "replayed", programs.map((program) => new Trial(program)), true);
});
