// The TypeScript SDK's program for the scenarios in integration/sdk, where process_test.go describes its interface.
import { existsSync } from "node:fs";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Kind, ResultTruncated, route, TimedOut, work, type Execution, type Interrupted } from "@carillon-scheduler/client/node";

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
  action: "block" | "hang" | "unencodable" | "throw" | "wait";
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
  const handler = route(stepKind.handle(runStep), new Kind<Faulty, unknown>("faulty").handle(runFaulty));
  await work(carillon, { ...config, captureLogs: captureLogs !== undefined }, handler);
} else {
  await produce(command === "enqueue-batch" ? enqueueBatch : enqueueEach);
}
carillon.close();
