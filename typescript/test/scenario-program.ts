// The TypeScript SDK's program for the scenarios in integration/sdk, where process_test.go describes its interface.
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { connect, Kind, NonRetryable, ResultTruncated, route, TimedOut, work } from "@carillon-scheduler/client/node";
import type { Child, Execution, Interrupted } from "@carillon-scheduler/client/node";

interface Step {
  name: string;
  text: string;
  repeat: number;
  gate: string;
  ignore_interruption: boolean;
}

interface StepResult {
  language: string;
  attempt: number;
  text: string;
}

function parseStep(value: unknown): Step {
  const types = { name: "string", text: "string", repeat: "number", gate: "string", ignore_interruption: "boolean" };
  for (const [field, type] of Object.entries(types)) {
    if (typeof (value as Record<string, unknown>)[field] !== type) {
      throw new TypeError(`${field}: want a ${type}`);
    }
  }
  return value as Step;
}

const [command, queue = "", concurrency, graceSeconds, captureLogs] = process.argv.slice(2);
const carillon = connect();
const stepKind = new Kind<Step, StepResult>("step", { queue, parse: parseStep });

function report(type: string, name: string, details: object = {}): void {
  console.log(JSON.stringify({ type, name, ...details }));
}

async function runStep(step: Step, { attempt }: Execution, signal: AbortSignal): Promise<StepResult> {
  report("started", step.name, { attempt });
  while (step.gate !== "" && !existsSync(step.gate) && !signal.aborted) {
    await sleep(25);
  }
  if (signal.aborted) {
    const cause = signal.reason as Interrupted;
    report("interrupted", step.name, { attempt, reason: cause instanceof TimedOut ? "timeout" : cause.why });
    if (!step.ignore_interruption) {
      throw cause;
    }
  }
  report("returned", step.name, { attempt });
  return { language: "typescript", attempt, text: step.text.repeat(step.repeat) };
}

interface Faulty {
  name: string;
  action: "block" | "hang" | "subprocess" | "unencodable" | "throw" | "wait";
  target: string;
}

async function runFaulty({ name, action, target }: Faulty, { attempt }: Execution): Promise<unknown> {
  report("started", name, { attempt });
  switch (action) {
    case "block":
      while (!existsSync(target)) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 25);
      }
      return null;
    case "hang":
      return sleep(24 * 3600_000);
    case "subprocess":
      return promisify(execFile)("sh", ["-c", target]);
    case "unencodable":
      return 1n;
    case "throw":
      return explode();
    case "wait":
      return stepKind.result(carillon, target);
  }
}

function explode(): never {
  throw new Error("broken");
}

/** durable_program_test.go describes the actions. */
interface Action {
  do: "run" | "sleep" | "wait" | "wait-any" | "start" | "result" | "gather" | "first" | "text" | "key" | "gate" | "fail";
  name: string;
  seconds: number;
  repeat: number;
  signals?: string[];
  actions?: Action[];
  attempts?: number[];
  swallow: boolean;
}

const scriptKind = new Kind<{ actions: Action[] }, string>("script", { queue });

async function performAll(actions: Action[], job: Execution, key = ""): Promise<string> {
  const values = [];
  const children: Child<string>[] = [];
  for (const action of actions.filter(({ attempts }) => attempts?.includes(job.attempt) ?? true)) {
    try {
      values.push(await perform(action, job, children, key));
    } catch (error) {
      if (!action.swallow) {
        throw error;
      }
    }
  }
  return values.filter(Boolean).join(" ");
}

async function perform(action: Action, job: Execution, children: Child<string>[], key: string): Promise<string | void> {
  const { name, seconds, signals = [], actions = [] } = action;
  switch (action.do) {
    case "run":
      return job.run(name, (key) => {
        report("ran", name, { attempt: job.attempt });
        return performAll(actions, job, key);
      });
    case "sleep":
      return job.sleep(name, seconds * 1000);
    case "wait":
      return (await job.wait<string>(name, { timeoutMs: seconds * 1000 })) ?? "timeout";
    case "wait-any":
      return job.waitAny<string>(name, signals).then((signal) => `${signal?.name}=${signal?.payload}`);
    case "start":
      children.push(await job.start(name, scriptKind, { actions }));
      return;
    case "result":
      return children.at(-1)!.result();
    case "gather":
      return (await job.gather(children)).map((outcome) => (outcome.succeeded ? outcome.result() : "failed")).join(" ");
    case "first":
      return (await job.first(name, children))?.name;
    case "text":
      return name.repeat(action.repeat);
    case "key":
      return key;
    case "gate":
      report("waiting", name, { attempt: job.attempt });
      while (!existsSync(name)) {
        await sleep(25);
      }
      return;
    case "fail":
      throw new NonRetryable("broken");
  }
}

async function enqueueEach(steps: Step[]): Promise<string[]> {
  const ids = [];
  for (const step of steps) {
    ids.push((await stepKind.enqueue(carillon, step)).id);
  }
  return ids;
}

async function enqueueBatch(steps: Step[]): Promise<string[]> {
  const { results } = await carillon.jobs.batchCreateJobs({ items: steps.map((step) => ({ job: stepKind.job(step) })) });
  return results.map(({ result }) => {
    if (result.case !== "receipt") {
      throw new Error(result.value?.message);
    }
    return result.value.id;
  });
}

async function produce(enqueue: (steps: Step[]) => Promise<string[]>): Promise<void> {
  const steps = (await json(process.stdin)) as Step[];
  const jobs = (await enqueue(steps)).map((id, i) => ({ id, name: steps[i]!.name }));
  jobs.forEach(({ id, name }) => report("enqueued", name, { job_id: id }));
  for (const { id, name } of jobs) {
    try {
      report("result", name, { result: await stepKind.result(carillon, id) });
    } catch (error) {
      if (!(error instanceof ResultTruncated)) {
        throw error;
      }
      report("truncated", name);
    }
  }
}

if (command === "work") {
  const logger = new console.Console(process.stderr);
  const config = { queues: [queue], concurrency: Number(concurrency), graceMs: Number(graceSeconds) * 1000, logger };
  process.once("SIGTERM", () => report("stopping", ""));
  const script = scriptKind.handle(({ actions }, job) => performAll(actions, job));
  const handler = route(stepKind.handle(runStep), new Kind<Faulty, unknown>("faulty").handle(runFaulty), script);
  await work(carillon, { ...config, captureLogs: captureLogs !== undefined }, handler);
} else {
  await produce(command === "enqueue-batch" ? enqueueBatch : enqueueEach);
}
carillon.close();
