// Runs generated handlers undisturbed, with forced replays, and with a crash, a cancellation or both at each point.
// CARILLON_SEEDS=100-200 selects other handlers.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { durationFromMs, Kind, NonRetryable, route, type Execution } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import type { JournalStore } from "../src/durable/store.js";
import { client, day, executionOf, server } from "./durable-jobs.js";
import { child, generate, generateBranches, perform, seeded, type Program } from "./durable-programs.js";
import { quiet } from "./server.js";

/** The numbers of the writes that a job's faults meet. A crash loses the write or only its response, and the attempt's later writes. */
interface Faults {
  cancelAt?: number;
  crashAt?: number;
  losesWrite?: boolean;
}

// Without jitter all the retries are due together, so the clock advances in few steps.
const retry = { jitterThousandths: 0 };
const generated = new Kind<number, string>("generated", { cleanupTimeout: durationFromMs(day), retry });

/** One job, and what its attempts have done. */
class Trial {
  readonly traces: string[][] = [];
  /** The steps that were called after they had finished or been interrupted. */
  readonly repeated: string[] = [];
  writes = 0;
  readonly #calls = new Map<string, number>();
  readonly #recorded = new Set<string>();
  readonly #written: Promise<unknown>[] = [];
  readonly #finished = new Set<string>();

  constructor(
    readonly program: Program,
    readonly faults: Faults = {},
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
      writesEnded: () => Promise.allSettled(this.#written),
    });
  }

  #call(name: string): number {
    const wasInterrupted = this.traces.flat().some((event) => event.startsWith(`${name} throws Cancelled`));
    if (this.#finished.has(name) || wasInterrupted) {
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
    const { cancelAt, crashAt, losesWrite } = this.faults;
    let hasCrashed = false;
    const recordWithFaults: JournalStore["record"] = async (name, entry) => {
      const at = this.writes++;
      if (at === cancelAt) {
        await client.executions.cancelExecution({ id: e.id });
      }
      hasCrashed ||= at === crashAt;
      assert.ok(!hasCrashed || (at === crashAt && !losesWrite), "lost write");
      const stored = await record(name, entry);
      this.#recorded.add(name);
      if (stored.entries[0]!.finishOrder > 0) {
        this.#finished.add(name);
      }
      assert.notEqual(at, crashAt, "lost response");
      return stored;
    };
    store.record = (name, entry) => {
      const written = recordWithFaults(name, entry);
      this.#written.push(written);
      return written;
    };
  }

  async check(jobId: string): Promise<void> {
    const { state, error } = await executionOf(jobId);
    const context = JSON.stringify({ error, faults: this.faults, program: this.program, traces: this.traces });
    const isCancelled = this.writes > (this.faults.cancelAt ?? Infinity);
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

const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i);
const withCancellations = ({ program, writes }: Trial) => range(0, writes).map((cancelAt) => new Trial(program, { cancelAt }));

test("generated handlers see the same in every attempt, whichever write a crash or a cancellation meets", async (t) => {
  const undisturbed = programs.map((program) => new Trial(program));
  await runAll(t, "undisturbed", undisturbed);
  const crashing = undisturbed.flatMap(({ program, writes }, i) =>
    range(0, writes).map((crashAt) => new Trial(program, { crashAt, losesWrite: (crashAt + i) % 2 === 1 })),
  );
  await runAll(t, "disturbed", [...crashing, ...undisturbed.flatMap(withCancellations)]);
});

test("generated handlers are cancelled at the same calls after a crash", async (t) => {
  const undisturbed = seeds.filter((seed) => seed % 10 === 0).map((seed) => new Trial(generateBranches(seeded(seed))));
  await runAll(t, "branches", undisturbed);
  const cancelled = undisturbed.flatMap(withCancellations);
  await runAll(t, "cancelled", cancelled);
  const crashing = cancelled.flatMap(({ program, writes, faults: { cancelAt = 0 } }) =>
    range(cancelAt, writes).flatMap((crashAt) => [true, false].map((losesWrite) => new Trial(program, { cancelAt, crashAt, losesWrite }))),
  );
  await runAll(t, "crashing", crashing);
});

test("generated handlers see the same with a replay before each outcome", async (t) => {
  await runAll(t, "replayed", programs.map((program) => new Trial(program)), true);
});
