// Generates handlers from a small grammar, and records what they see.
import { setTimeout as delay } from "node:timers/promises";
import { Cancelled, ChildFailed, Kind, StepFailed, type Carillon, type Execution } from "@carillon-scheduler/client";

export type Program =
  | { op: "step"; name: string; ms: number; failures: number; ordinaryMs: number }
  | { op: "sleep" | "wait"; name: string; ms: number }
  | { op: "child"; name: string; fails: boolean }
  | { op: "question"; name: string; ordinaryMs: number }
  | { op: "sequence" | "all" | "race" | "any" | "catch" | "finally"; name: string; parts: Program[] };

export const child = new Kind<boolean, string>("child");

/** Returns a generator of whole numbers below a limit, which gives the same numbers for the same seed. */
export function seeded(seed: number): (limit: number) => number {
  let state = Math.imul(seed, 0x9e3779b1);
  return (limit) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * limit);
  };
}

/** Without `hasOrdinaryWork`, no branch waits for anything but durable calls. */
export function generate(random: (limit: number) => number, hasOrdinaryWork: boolean): Program {
  let names = 0;
  const pick = <T>(...choices: T[]) => choices[random(choices.length)]!;
  const node = (depth: number): Program => {
    const name = `n${++names}`;
    if (depth === 0 || (depth > 0 && depth < 3 && random(3) > 0)) {
      const op = pick("sequence", "all", "race", "race", "any", "catch", "finally");
      return { op, name, parts: [node(depth + 1), node(depth + 1)] };
    }
    const ordinaryMs = hasOrdinaryWork ? pick(0, 30) : 0;
    const step: Program = { op: "step", name, ms: pick(0, 5, 20), failures: pick(0, 0, 1, 2), ordinaryMs };
    const timed: Program = { op: pick("sleep", "wait"), name, ms: pick(0, 1000, 2000) };
    return pick<Program>(step, step, timed, { op: "child", name, fails: random(4) === 0 }, { op: "question", name, ordinaryMs });
  };
  return { op: "sequence", name: "top", parts: [node(0), { op: "sleep", name: "end", ms: 1000 }] };
}

/** Returns two branches that each make a slow or a fast step and another call, and a third call if one of those throws. */
export function generateBranches(random: (limit: number) => number): Program {
  const leaf = (name: string): Program => {
    const step: Program = { op: "step", name, ms: 10 * random(3), failures: Math.max(0, random(6) - 3), ordinaryMs: 0 };
    return ([{ op: "sleep", name, ms: 1000 }, { op: "child", name, fails: false }] satisfies Program[])[random(8)] ?? step;
  };
  const branch = (name: string, ms: number): Program => {
    const first: Program = { op: "step", name: `${name}1`, ms, failures: 0, ordinaryMs: 0 };
    const body: Program = { op: "finally", name: `${name} body`, parts: [first, leaf(`${name}2`)] };
    return { op: "catch", name, parts: [body, leaf(`undo ${name}`)] };
  };
  const both: Program = { op: "all", name: "both", parts: [branch("slow", 20), branch("fast", 0)] };
  return { op: "sequence", name: "top", parts: [both, { op: "sleep", name: "end", ms: 1000 }] };
}

export interface Observer {
  client: Carillon;
  /** Is called for each value and error that the handler receives. */
  see(event: string): void;
  /** Is called by each step's function, and returns how often it has been called before. */
  call(name: string): number;
  isRecorded(name: string): boolean;
  writesEnded(): Promise<unknown>;
}

export async function perform(program: Program, e: Execution, observer: Observer): Promise<string> {
  try {
    const value = await evaluate(program, e, observer);
    observer.see(`${program.name} returns ${value}`);
    return value;
  } catch (error) {
    if (isOutcome(error)) {
      observer.see(`${program.name} throws ${String(error)}`);
    }
    throw error;
  }
}

function isOutcome(error: unknown): boolean {
  const isDurable = [StepFailed, ChildFailed, Cancelled].some((type) => error instanceof type);
  return isDurable || (error instanceof AggregateError && error.errors.every(isOutcome));
}

async function evaluate(program: Program, e: Execution, observer: Observer): Promise<string> {
  const { name } = program;
  const part = (inner: Program) => perform(inner, e, observer);
  const afterOrdinaryWork = <T>(ms: number, call: () => Promise<T>) => (ms > 0 ? delay(ms).then(call) : call());
  switch (program.op) {
    case "step": {
      const fn = async () => {
        const calls = observer.call(name);
        for (let ms = 0; ms < program.ms; ms += 5) {
          await delay(5).then(() => observer.writesEnded()); // A slow step outlasts the writes of other branches on any machine.
        }
        return calls < program.failures ? Promise.reject(new Error(`call ${calls}`)) : `${name}.${calls}`;
      };
      return afterOrdinaryWork(program.ordinaryMs, () => e.run(name, fn, { maxAttempts: 2 }));
    }
    case "sleep":
      return e.sleep(name, program.ms).then(() => name);
    case "wait":
      return (await e.wait<string>(name, { timeoutMs: program.ms })) ?? `${name} timeout`;
    case "child":
      return (await e.start(name, child, program.fails, { queue: e.queue })).result();
    case "question": {
      // Only this step sends the signal, so a suspension before it lasts for ever.
      const ask = () => e.run(`ask ${name}`, () => observer.client.signalJob(e.jobId, name, name).then(() => {}));
      const askLate = async () => {
        for (let tries = 0; tries < 100 && !observer.isRecorded(name); tries++) {
          await delay(program.ordinaryMs);
        }
        return afterOrdinaryWork(program.ordinaryMs, ask);
      };
      return (await Promise.all([program.ordinaryMs > 0 ? askLate() : ask(), e.wait<string>(name)]))[1]!;
    }
    case "sequence":
      return `${await part(program.parts[0]!).catch(String)} ${await part(program.parts[1]!)}`;
    case "all":
      return (await Promise.all(program.parts.map(part))).join("+");
    case "race":
      return Promise.race(program.parts.map(part));
    case "any":
      return Promise.any(program.parts.map(part));
    case "catch":
      return part(program.parts[0]!).catch(() => part(program.parts[1]!));
    case "finally":
      return part(program.parts[0]!).finally(() => part(program.parts[1]!));
  }
}
