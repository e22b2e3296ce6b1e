import { isAbsolute } from "node:path";
import { pathToFileURL } from "node:url";
import { Release, type Execution } from "../execution.js";
import { deliveryKey } from "../keys.js";
import { whole } from "../range.js";
import { preparations, type Handler } from "../worker.js";
import { Child } from "./child.js";
import { childKey } from "./protocol.js";
import { spawnProcess, spawnThread } from "./spawn.js";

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
}

/**
 * Returns a handler that runs a module's default export, which is a handler too, in child processes or threads:
 *
 *     await work(carillon, { queues: ["video"], concurrency: 4 }, isolate(new URL("./tasks.js", import.meta.url)));
 *
 * Each runs one job at a time, so a crash fails only that job. They are started on demand, are reused, and end with the worker. One
 * whose handler is still running a second after its signal was aborted is killed. `module` is a URL or an absolute path.
 */
export function isolate(module: URL | string, options: IsolateOptions = {}): Handler {
  const url = isAbsolute(String(module)) ? pathToFileURL(String(module)).href : String(module);
  const { mode = "process", maxJobs = Number.MAX_SAFE_INTEGER, maxMemoryBytes = Number.MAX_SAFE_INTEGER } = options;
  if (!URL.canParse(url)) {
    throw new RangeError(`isolate: want a URL or an absolute path, such as new URL("./tasks.js", import.meta.url), is ${url}`);
  }
  if (childKey in globalThis) {
    throw new Error("isolate: an isolated module must not call isolate; keep the handlers and the worker in separate modules");
  }
  if (mode !== "process" && mode !== "thread") {
    throw new RangeError(`mode: want process or thread, is ${String(mode)}`);
  }
  whole("maxJobs", maxJobs, 1, Number.MAX_SAFE_INTEGER);
  whole("maxMemoryBytes", maxMemoryBytes, 1, Number.MAX_SAFE_INTEGER);

  const pools = new WeakMap<AbortSignal, Pool>();
  const poolOf = (ended: AbortSignal) => pools.get(ended) ?? pools.set(ended, new Pool(url, { mode, maxJobs, maxMemoryBytes }, ended)).get(ended)!;
  const withoutWorker = new AbortController().signal;
  const handler: Handler = (e, signal) => poolOf(e[deliveryKey].runEnded ?? withoutWorker).run(e, signal);
  preparations.set(handler, (stop, ended) => poolOf(ended).prepare(stop));
  return handler;
}

/** The children of one run of a worker, whose concurrency bounds their number. */
class Pool {
  readonly #url: string;
  readonly #options: Required<IsolateOptions>;
  readonly #ended: AbortSignal;
  readonly #idle: Child[] = [];

  constructor(url: string, options: Required<IsolateOptions>, ended: AbortSignal) {
    this.#url = url;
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
    e.enforceTimeout();
    const { timeout } = e[deliveryKey];
    timeout?.pause(); // Starting a child is not the job's time.
    const child = await this.#take(signal).finally(() => timeout?.resume());
    try {
      signal.throwIfAborted();
      return await child.run(e, signal, this.#options.maxMemoryBytes < Number.MAX_SAFE_INTEGER);
    } finally {
      if (signal.aborted) {
        child.retire(); // The handler may have returned without stopping its work.
      }
      this.#put(child);
    }
  }

  async #take(signal: AbortSignal): Promise<Child> {
    signal.throwIfAborted();
    let child = this.#idle.pop();
    while (child && !child.isAlive) {
      child = this.#idle.pop();
    }
    const taken = child ?? new Child(this.#options.mode === "process" ? spawnProcess : spawnThread, this.#url);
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
