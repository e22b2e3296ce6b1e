// Runs generated handlers whose steps fail in parallel branches, with and without a policy, and checks each compensation.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Kind, route, Snooze, StepFailed, type Execution } from "@carillon-scheduler/client/node";
import { client, day, resultNow, server } from "./durable-jobs.js";
import { seeded } from "./durable-programs.js";
import { quiet } from "./server.js";

const tries = 3;

/** A step has a number of calls that fail, and a duration in requests to the server. */
type Step = { op: "plain" | "policy" | "loop" | "sleep"; name: string; failures: number; requests: number };
type Part = Step | { op: "sequence" | "all" | "settled" | "try"; name: string; parts: [Part, Part] };

class OutOfStock extends Error {
  constructor(readonly step: string) {
    super(`${step} has failed`);
  }
}

function generate(random: (limit: number) => number, name: string, depth: number): Part {
  const pick = <const T>(...choices: T[]) => choices[random(choices.length)]!;
  if (depth <= 0) {
    return { op: pick("plain", "plain", "plain", "policy", "loop", "sleep"), name, failures: pick(0, 0, 1, 99), requests: pick(0, 0, 2) };
  }
  const part = (i: number) => generate(random, `${name}.${i}`, depth - 1 - random(2));
  return { op: pick("sequence", "all", "all", "settled", "try", "try"), name, parts: [part(0), part(1)] };
}

/** One job, over all of its attempts. */
class Saga {
  readonly problems: string[] = [];
  /** The step whose failure each try has compensated for. */
  readonly compensated = new Map<string, string>();
  readonly #calls = new Map<string, number>();
  readonly #running = new Set<object>();
  /** The functions that were running when each step last failed. */
  readonly #beside = new Map<string, object[]>();

  constructor(
    readonly program: Part,
    /** A sleep of 0 ends in memory, and any other suspends the handler. */
    private readonly sleepMs: number,
  ) {}

  async attempt(e: Execution, name: string, body: Part): Promise<void> {
    let failed: string | undefined;
    try {
      await this.#perform(e, body);
    } catch (error) {
      if (!(error instanceof OutOfStock || error instanceof StepFailed)) {
        throw error;
      }
      failed = error.step;
    }
    if ((this.compensated.get(name) ?? failed) !== failed) {
      this.problems.push(`${name} compensated for ${this.compensated.get(name)}, but its replay saw ${failed}`);
    }
    if (failed !== undefined) {
      await e.run(`undo ${name}`, () => this.#undo(name, failed));
    }
  }

  async #perform(e: Execution, part: Part): Promise<unknown> {
    const perform = (inner: Part) => this.#perform(e, inner);
    switch (part.op) {
      case "sequence":
        return perform(part.parts[0]).then(() => perform(part.parts[1]));
      case "all":
        return Promise.all([perform({ op: "plain", name: `${part.name} slow`, failures: 0, requests: 12 }), ...part.parts.map(perform)]);
      case "settled": {
        const branches = part.parts.map(perform);
        return Promise.allSettled(branches).then(() => Promise.all(branches));
      }
      case "try":
        return this.attempt(e, part.name, part.parts[0]);
      case "sleep":
        return e.sleep(part.name, this.sleepMs);
      case "policy":
        return e.run(part.name, () => this.#call(part), { maxAttempts: 1 });
      case "plain":
        return e.run(part.name, () => this.#call(part));
      case "loop":
        return this.#retry(e, part, 0);
    }
  }

  async #retry(e: Execution, step: Step, turn: number): Promise<void> {
    try {
      await e.run(step.name, () => this.#call(step));
    } catch (error) {
      if (!(error instanceof OutOfStock)) {
        throw error;
      }
      await e.sleep(`${step.name} pause ${turn}`, this.sleepMs);
      return turn + 1 < tries ? this.#retry(e, step, turn + 1) : undefined;
    }
  }

  async #call({ op, name, failures, requests }: Step): Promise<void> {
    const call = {};
    this.#running.add(call);
    for (let i = 0; i < requests; i++) {
      await client.executions.listExecutions({ jobId: name.replaceAll(" ", "-") });
    }
    this.#running.delete(call);
    const calls = (this.#calls.get(name) ?? 0) + 1;
    this.#calls.set(name, calls);
    if ([...this.compensated.values()].includes(name) || (op === "loop" && calls > tries)) {
      this.problems.push(`${name} ran again after the handler had acted on its failure`);
    }
    if (calls <= failures) {
      this.#beside.set(name, [...this.#running]);
      throw new OutOfStock(name);
    }
  }

  #undo(name: string, failed: string): void {
    this.compensated.set(name, failed);
    if (this.#beside.get(failed)!.some((call) => this.#running.has(call))) {
      this.problems.push(`the compensation for ${failed} overtook a running function`);
    }
  }
}

for (const [mode, sleepMs] of Object.entries({ suspended: 1000, lingering: 0 })) {
  test(`a compensation follows the running functions, and its step never runs again (${mode})`, async (t) => {
    const sagas = Array.from({ length: 32 }, (_, seed) => new Saga(generate(seeded(seed + 1), "s", 3), sleepMs));
    const generated = new Kind<number, void>("saga");
    const handler = generated.handle(async (index, e) => {
      await sagas[index]!.attempt(e, "top", sagas[index]!.program);
      await e.sleep("end", sleepMs);
      if (e.attempt === 1) {
        throw new Snooze(0); // Even a handler that has stayed in memory throughout is replayed.
      }
    });
    t.after(server.work({ queues: [mode], logger: quiet, concurrency: 100 }, route(handler)));
    const jobs = await Promise.all(sagas.map((_, index) => generated.enqueue(client, index, { queue: mode })));
    await server.advance(day / 2);
    await Promise.all(jobs.map(resultNow));
    assert.deepEqual(
      sagas.flatMap(({ problems }, seed) => problems.map((problem) => `${seed}: ${problem}`)),
      [],
    );
    assert.ok(sagas.filter(({ compensated }) => compensated.size > 0).length > sagas.length / 2);
  });
}
