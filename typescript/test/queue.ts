import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import type { TestContext } from "node:test";
import { format } from "node:util";
import { durationFromMs, Kind, timestampMs, Worker } from "@carillon-scheduler/client/node";
import type { Carillon, Handler, IsolateOptions, JobOptions, NodeOptions, WorkerConfig } from "@carillon-scheduler/client/node";
import { ExecutionState, type Execution } from "@carillon-scheduler/client/v1";
import { eventually } from "./server.js";

export interface ProgramOptions extends Partial<WorkerConfig>, Pick<IsolateOptions, "mode" | "killAfterMs"> {
  /** The URL of a module that replaces unruly.js. */
  module?: string;
  address?: string;
  client?: NodeOptions;
}

/** One test's queue for the handlers of unruly.ts, on a server with a virtual clock. */
export class Queue {
  readonly dir = mkdtempSync(join(tmpdir(), "carillon-queue-"));
  readonly name = basename(this.dir).toLowerCase();
  readonly gate = join(this.dir, "gate");
  /** What its workers have logged. */
  log = "";
  readonly #t: TestContext;
  readonly #address: string;
  readonly #client: Carillon;

  constructor(t: TestContext, server: { address: string; client: Carillon }) {
    this.#t = t;
    this.#address = server.address;
    this.#client = server.client;
    t.after(() => rmSync(this.dir, { recursive: true }));
  }

  /** Creates a job with one attempt, and returns the id of its execution. */
  async add(kind: string, options: JobOptions = {}, argument: unknown = this.gate): Promise<string> {
    const job = await new Kind<unknown>(kind, { queue: this.name, retry: { maxAttempts: 1 } }).enqueue(this.#client, argument, options);
    await this.advance(1);
    return (await this.#client.executions.listExecutions({ jobId: job.id })).executions[0]!.id;
  }

  async advance(ms: number): Promise<void> {
    await this.#client.cluster.advanceClock({ goal: { case: "by", value: durationFromMs(ms) } });
  }

  async get(id: string): Promise<Execution> {
    return (await this.#client.executions.getExecution({ id })).execution!;
  }

  async reaches(id: string, state: keyof typeof ExecutionState): Promise<Execution> {
    let last: Execution | undefined;
    const what = () => `${state}, but it is ${last && ExecutionState[last.state]} (${last?.error})\n${this.log}`;
    await eventually(async () => (last = await this.get(id)).state === ExecutionState[state], what);
    return last!;
  }

  /** Runs a job, and returns its result. */
  async run(kind: string, argument?: unknown): Promise<unknown> {
    const { result } = await this.reaches(await this.add(kind, {}, argument), "SUCCEEDED");
    return result.length > 0 ? JSON.parse(Buffer.from(result).toString()) : undefined;
  }

  /** Moves the clock beyond the end of leases of 1 s, in steps after each of which they must be renewed. */
  async expectRenewals(...ids: string[]): Promise<void> {
    for (let step = 0; step < 2; step++) {
      await this.advance(700);
      const goal = timestampMs((await this.#client.cluster.getClock({})).clock!.time!) + 1000;
      for (const id of ids) {
        await eventually(async () => timestampMs((await this.get(id)).deadline!) >= goal, () => `${id} is renewed\n${this.log}`);
      }
    }
  }

  logs(pattern: RegExp): Promise<void> {
    return eventually(() => pattern.test(this.log), () => `${pattern} is in\n${this.log}`);
  }

  /** Waits until a handler blocks, and returns the process id that it has reported. */
  async blocked(): Promise<number> {
    const read = () => Number(readFileSync(`${this.gate}.reached`, "utf8"));
    await eventually(() => read() > 0, () => `a handler blocks\n${this.log}`);
    return read();
  }

  /** Waits until a process has ended. */
  dies(pid: number): Promise<void> {
    const hasEnded = () => !existsSync(`/proc/${pid}`) || /\) Z /.test(readFileSync(`/proc/${pid}/stat`, "utf8"));
    return eventually(hasEnded, () => `process ${pid} has ended\n${this.log}`);
  }

  unblock(): void {
    writeFileSync(this.gate, "");
  }

  /** Runs a worker in this process until the test ends. */
  work(handler: Handler, config: Partial<WorkerConfig> = {}): Promise<void> {
    const write = (...args: unknown[]) => (this.log += `${format(...args)}\n`);
    const logger = { info: write, warn: write, error: write };
    const stop = new AbortController();
    const ended = new Worker(this.#client, { queues: [this.name], graceMs: 0, logger, ...config }, handler).run(stop.signal);
    const settled = ended.catch(write);
    this.#t.after(() => (stop.abort(), settled));
    return ended;
  }

  /** Runs a worker in a process group of its own until the test ends. */
  spawn(options: ProgramOptions = {}, env: NodeJS.ProcessEnv = {}, program = "dist/test/unruly-program.js", runtime = [process.execPath]) {
    const argument = JSON.stringify({ address: this.#address, queues: [this.name], leaseMs: 1000, ...options });
    const child = spawn(runtime[0]!, [...runtime.slice(1), program, argument], { detached: true, env: { ...process.env, ...env } });
    [child.stdout, child.stderr].forEach((output) => output.on("data", (chunk: Buffer) => (this.log += chunk.toString())));
    const ended = once(child, "close");
    this.#t.after(() => (child.kill("SIGKILL"), ended));
    return { pid: child.pid!, ended };
  }
}
