import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { Release } from "../attempt-errors.js";
import { isSingleExecutable } from "../executable.js";
import type { Execution, ExecutionDelivery } from "../execution.js";
import { preparations, type Handler } from "../handler.js";
import { deliveryKey } from "../keys.js";
import { whole, within } from "../range.js";
import type { SentrySink } from "../sentry.js";
import { maxTimerMs } from "../timeout.js";
import { Child } from "./child.js";
import { childKey } from "./protocol.js";
import { spawnProcess, spawnThread } from "./spawn.js";
import { timing } from "./timing.js";

/** Options of {@link isolate}. */
export interface IsolateOptions {
  /**
   * A thread needs less memory than a process, but cannot be killed inside a system call or native code, and a native crash ends the
   * whole worker. Default: `process`.
   */
  mode?: "process" | "thread";
  /** Replaces a process or thread after this many jobs. Default: no limit. */
  maxJobs?: number;
  /** Replaces it after a job that leaves it larger than this: a process's resident size, or a thread's heap and buffers. Default: no limit. */
  maxMemoryBytes?: number;
  /**
   * How long a handler has to end after its signal was aborted, before it is killed. Halfway through, the subprocesses that it had
   * started get SIGTERM. At most 24 days. Default: 1 s.
   */
  killAfterMs?: number;
}

/**
 * Returns a handler that runs a module's default export, which is a handler too, in child processes or threads:
 *
 *     await work(carillon, { queues: ["video"], concurrency: 4 }, isolate(new URL("./tasks.js", import.meta.url)));
 *
 * Each runs one job at a time, so a crash fails only that job. They are started on demand, are reused, and end with the worker. One
 * whose handler is still running `killAfterMs` after its signal was aborted is killed with its subprocesses.
 * `module` is a URL or an absolute path.
 */
export function isolate(module: URL | string, options: IsolateOptions = {}): Handler {
  const url = isAbsolute(String(module)) ? pathToFileURL(String(module)).href : String(module);
  const { mode = "process", maxJobs = Number.MAX_SAFE_INTEGER, maxMemoryBytes = Number.MAX_SAFE_INTEGER } = options;
  const { killAfterMs = timing.killAfterMs } = options;
  if (!URL.canParse(url)) {
    throw new RangeError(`isolate: want a URL or an absolute path, such as new URL("./tasks.js", import.meta.url), is ${url}`);
  }
  if (childKey in globalThis) {
    throw new Error("isolate: an isolated module must not call isolate; keep the handlers and the worker in separate modules");
  }
  if (mode !== "process" && mode !== "thread") {
    throw new RangeError(`mode: want process or thread, is ${String(mode)}`);
  }
  if (mode === "process" && isSingleExecutable()) {
    throw new Error('isolate: a program that is compiled to one executable cannot start a handler in a process; use mode: "thread"');
  }
  whole("maxJobs", maxJobs, 1, Number.MAX_SAFE_INTEGER);
  whole("maxMemoryBytes", maxMemoryBytes, 1, Number.MAX_SAFE_INTEGER);
  within("killAfterMs", killAfterMs, 0, maxTimerMs);

  const pools = new WeakMap<AbortSignal, Pool>();
  const poolOf = (ended: AbortSignal, logger: Pick<Console, "warn">) => {
    const pool = pools.get(ended) ?? new Pool(url, { mode, maxJobs, maxMemoryBytes, killAfterMs }, ended, logger);
    pools.set(ended, pool);
    return pool;
  };
  const withoutWorker = new AbortController().signal;
  const handler: Handler = (e, signal) => poolOf(e[deliveryKey].runEnded ?? withoutWorker, e[deliveryKey].logger).run(e, signal);
  preparations.set(handler, (stop, ended, logger) => poolOf(ended, logger).prepare(stop));
  return handler;
}

/** The children of one run of a worker, whose concurrency bounds their number. */
class Pool {
  readonly #url: string;
  readonly #options: Required<IsolateOptions>;
  readonly #ended: AbortSignal;
  readonly #logger: Pick<Console, "warn">;
  readonly #idle: Child[] = [];

  constructor(url: string, options: Required<IsolateOptions>, ended: AbortSignal, logger: Pick<Console, "warn">) {
    this.#url = url;
    this.#logger = logger;
    this.#options = options;
    this.#ended = ended;
    ended.addEventListener("abort", () => this.#idle.splice(0).forEach((child) => child.retire()));
  }

  /** Starts the first child, so that a broken module fails the worker rather than its jobs. */
  async prepare(stop: AbortSignal): Promise<void> {
    try {
      this.#put(await this.#take(stop));
    } catch (error) {
      if (!stop.aborted && !(error instanceof Release)) {
        throw error;
      }
    }
  }

  async run(e: Execution, signal: AbortSignal): Promise<Uint8Array | undefined> {
    const delivery = e[deliveryKey];
    if (delivery.timeoutAt !== undefined) {
      delivery.guard.markKillable();
    }
    delivery.hasReachedChild ??= false;
    const { maxMemoryBytes, killAfterMs } = this.#options;
    const child = await this.#takeFor(delivery, signal);
    try {
      signal.throwIfAborted();
      delivery.hasReachedChild = true;
      return await child.run(e, signal, { measuresMemory: maxMemoryBytes < Number.MAX_SAFE_INTEGER, killAfterMs });
    } finally {
      delivery.sentryOfChild = child.hasSentry ? this.#capture : undefined;
      if (signal.aborted) {
        child.retire(killAfterMs); // The handler may have returned without stopping its work.
      }
      this.#put(child);
    }
  }

  /** Any child can send the events, since the one that ran the job may have died. */
  readonly #capture: SentrySink = async (failures) => {
    const child = await this.#take(this.#ended);
    await child.capture(failures).finally(() => this.#put(child));
  };

  async #takeFor({ timeout, reportStart }: ExecutionDelivery, signal: AbortSignal): Promise<Child> {
    timeout?.pause(); // Starting a child is not the job's time.
    try {
      const child = await this.#take(signal);
      reportStart(undefined);
      return child;
    } catch (error) {
      if (!signal.aborted && !(error instanceof Release)) {
        reportStart("isolate cannot start a process or thread; see the worker's log"); // The error may quote a secret.
      }
      throw error;
    } finally {
      timeout?.resume();
    }
  }

  async #take(signal: AbortSignal): Promise<Child> {
    signal.throwIfAborted();
    let child = this.#idle.pop();
    while (child && !child.isAlive) {
      child = this.#idle.pop();
    }
    const taken = child ?? new Child(this.#options.mode === "process" ? spawnProcess : spawnThread, this.#url, this.#logger);
    return new Promise((resolve, reject) => {
      const abort = () => {
        this.#put(taken); // It goes on loading for the next job.
        reject(signal.reason as Error);
      };
      signal.addEventListener("abort", abort);
      taken.loaded.finally(() => signal.removeEventListener("abort", abort)).then(() => resolve(taken), reject);
    });
  }

  #put(child: Child): void {
    if (this.#ended.aborted || child.jobs >= this.#options.maxJobs || child.memoryBytes > this.#options.maxMemoryBytes) {
      child.retire();
    } else if (child.isAlive) {
      this.#idle.push(child);
    }
  }
}
