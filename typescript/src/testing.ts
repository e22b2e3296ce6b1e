/**
 * Runs a real server for a test, on a virtual clock that the test controls. It works with any test runner on Node.js.
 *
 *     const server = await startServer();
 *     t.after(() => server.stop());
 *     await report.enqueue(server.client, undefined, { schedule: every(3_600_000) });
 *     server.work({ queues: ["default"] }, handler);
 *     await server.advance(24 * 3_600_000); // returns after the handler has run 24 times
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { Carillon } from "./client.js";
import type { Handler } from "./handler.js";
import { deliveryKey } from "./keys.js";
import type { Middleware } from "./middleware.js";
import { connect } from "./node.js";
import { serve, type ServerProcess } from "./server-process.js";
import { sleep } from "./time.js";
import type { WorkerConfig } from "./worker-setup.js";
import { Worker } from "./worker.js";

/** The interval at which busy workers are checked. */
const pollMs = 5;

/** Options of {@link startServer}. */
export interface ServerOptions {
  /** The virtual clock's initial time. Default: 2026-01-01T00:00:00Z. */
  at?: Date;
  /** Uses the system clock. Jobs then fire in real time, and `advance` fails. */
  realClock?: boolean;
  /** The `carillon` program. Default: the environment's `CARILLON_BINARY`, or else `carillon` on `PATH`. */
  binary?: string;
  /** More flags for `carillon serve`. */
  flags?: string[];
  /** How long, in real time, `advance` waits for the workers at one virtual instant. Default: 30 s. */
  workerTimeoutMs?: number;
}

/** Starts a server on a free loopback port and a temporary directory, and returns when it is ready. Call `stop` when the test ends. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  const { at = new Date("2026-01-01T00:00:00Z"), binary = process.env.CARILLON_BINARY || "carillon", flags = [] } = options;
  const data = await mkdtemp(join(tmpdir(), "carillon-test-"));
  const start: Start = (address, now) => {
    const clock = options.realClock ? [] : ["--virtual-clock", now.toISOString()];
    return serve(binary, data, ["--listen", address, "--shards", "2", ...clock, ...flags]);
  };
  const remove = () => rm(data, { recursive: true, force: true });
  try {
    return new TestServer(await start("127.0.0.1:0", at), start, remove, options.workerTimeoutMs ?? 30_000);
  } catch (error) {
    await remove();
    throw error;
  }
}

type Start = (address: string, now: Date) => Promise<ServerProcess>;

/** A worker that `advance` waits for. */
interface Registered {
  queues: string[];
  stop(): Promise<void>;
  /** Why it has ended by itself, as when the server refuses its claims. */
  failure?: Error;
}

/** A snapshot of all queues. */
interface Backlog {
  /** Describes the work that is certainly left for the workers. */
  busy: string[];
  /** The numbers of pending executions, in a form that can be compared. */
  counts: string;
  /** How many attempts the workers of `work` had started before the snapshot. */
  started: number;
}

/** A server that {@link startServer} has started. */
export class TestServer {
  /** Its `host:port`, for other clients and for `CARILLON_ADDR`. */
  readonly address: string;
  /** A client, which is closed by `stop`. */
  readonly client: Carillon;

  #process: ServerProcess;
  /** The server's time when it was killed, until it is restarted. */
  #killedAt: Date | undefined;
  readonly #start: Start;
  readonly #removeData: () => Promise<void>;
  readonly #workerTimeoutMs: number;
  readonly #workers = new Set<Registered>();
  #started = 0;

  /** @internal */
  constructor(first: ServerProcess, start: Start, removeData: () => Promise<void>, workerTimeoutMs: number) {
    this.address = first.address;
    this.client = connect(first.address);
    this.#process = first;
    this.#start = start;
    this.#removeData = removeData;
    this.#workerTimeoutMs = workerTimeoutMs;
  }

  /** Returns the server's time. Compute absolute times from it rather than from `Date.now`. */
  async now(): Promise<Date> {
    return new Date((await this.#clock()).nowMs);
  }

  /**
   * Starts a worker that `advance` waits for. It runs until the server stops or the returned function is called. Its `graceMs`,
   * `lingerMs` and `waitForUpgradeMs` default to 0.
   *
   * With `forceReplay`, the handler runs again from the top before it receives each new outcome of a durable call. A job whose replay
   * makes other calls than the first run becomes a dead letter, with an error that names the missing call.
   */
  work(config: WorkerConfig, handler: Handler, options: { forceReplay?: boolean } = {}): () => Promise<void> {
    const stopping = new AbortController();
    const count: Middleware = (next) => (e, signal) => {
      this.#started++;
      e[deliveryKey].forcesReplay = options.forceReplay ?? false;
      return next(e, signal);
    };
    const middleware = [count, ...(config.middleware ?? [])];
    const defaults = { graceMs: 0, lingerMs: 0, waitForUpgradeMs: 0 };
    const ended = new Worker(this.client, { ...defaults, ...config, middleware }, handler).run(stopping.signal);
    const worker: Registered = {
      queues: [...config.queues],
      stop: () => {
        this.#workers.delete(worker);
        stopping.abort();
        return ended;
      },
    };
    ended.catch((error: Error) => (worker.failure = error));
    this.#workers.add(worker);
    return () => worker.stop();
  }

  /** Makes `advance` wait for a worker that the test starts itself, such as the program under test. */
  expectWorker(...queues: string[]): void {
    this.#workers.add({ queues, stop: () => Promise.resolve() });
  }

  /**
   * Moves the virtual clock forward, from one due time to the next. At each, including the first and the last, it waits until no
   * execution is leased and none is ready in the workers' queues, except those blocked by a pause or a limit. A test can therefore
   * check results as soon as it returns. Even a job without a delay needs an advance of 1 ms.
   * A job that sleeps or waits in a durable call does not delay it.
   *
   * The clock does not move while a handler runs, so no lease expires. For that, call `client.cluster.advanceClock`.
   */
  async advance(ms: number): Promise<void> {
    if (!Number.isSafeInteger(ms) || ms < 0) {
      throw new RangeError(`advance: want a whole number of milliseconds, 0 or more, is ${ms}`);
    }
    let { nowMs } = await this.#clock();
    const goalMs = nowMs + ms;
    for (;;) {
      await this.#settle(nowMs);
      if (nowMs === goalMs) {
        return;
      }
      const nextMs = this.#workers.size > 0 ? (await this.#clock()).nextDueMs : Infinity;
      nowMs = Math.min(goalMs, Math.max(nowMs + 1, nextMs));
      await this.#advanceTo(nowMs);
    }
  }

  /** Kills the server, as a crash would. Its data remains. */
  async kill(): Promise<void> {
    this.#killedAt ??= await this.now();
    await this.#process.kill();
  }

  /** Kills the server if it is running, and starts it again with the same address, data and virtual time. */
  async restart(): Promise<void> {
    await this.kill();
    this.#process = await this.#start(this.address, this.#killedAt!);
    this.#killedAt = undefined;
  }

  /** Stops the workers and the server, and removes its data. It then throws if a worker had failed. */
  async stop(): Promise<void> {
    const outcomes = await Promise.allSettled([...this.#workers].map((worker) => worker.stop()));
    this.client.close();
    await this.#process.kill();
    await this.#removeData();
    for (const outcome of outcomes) {
      if (outcome.status === "rejected") {
        throw outcome.reason;
      }
    }
  }

  async #clock(): Promise<{ nowMs: number; nextDueMs: number }> {
    const { time, nextDueTime } = (await this.client.cluster.getClock({})).clock!;
    return { nowMs: timestampMs(time!), nextDueMs: nextDueTime ? timestampMs(nextDueTime) : Infinity };
  }

  /** Returns once everything due by then has fired, and the server has given waiting claims all that it may. */
  async #advanceTo(ms: number): Promise<void> {
    for (let done = false; !done; ) {
      ({ done } = await this.client.cluster.advanceClock({ goal: { case: "to", value: timestampFromMs(ms) } }));
    }
  }

  /**
   * Waits until the workers are idle. An execution that is ready while a claim waits is either blocked or about to be dispatched.
   * It is blocked if the counts stay the same and no attempt starts while the server comes to rest.
   */
  async #settle(nowMs: number): Promise<void> {
    const deadline = performance.now() + this.#workerTimeoutMs;
    let previous: Backlog | undefined;
    while (this.#workers.size > 0) {
      const failure = [...this.#workers].find((worker) => worker.failure)?.failure;
      if (failure) {
        throw failure;
      }
      const backlog = await this.#backlog();
      const { busy, counts } = backlog;
      if (busy.length > 0 && performance.now() > deadline) {
        throw new Error(`at ${new Date(nowMs).toISOString()} the workers are not done: ${busy.join(", ")}`);
      }
      if (busy.length === 0 && previous?.busy.length === 0 && counts === previous.counts && this.#started === previous.started) {
        return;
      }
      previous = backlog;
      await (busy.length > 0 ? sleep(pollMs) : this.#advanceTo(nowMs));
    }
  }

  async #backlog(): Promise<Backlog> {
    const served = new Set([...this.#workers].flatMap((worker) => worker.queues));
    const all: Backlog = { busy: [], counts: "", started: this.#started };
    let pageToken = "";
    do {
      const page = await this.client.queues.listQueues({ countAll: true, allStates: true, pageSize: 1000, pageToken });
      for (const { name, paused, backlog } of page.queues) {
        const { ready = 0n, running = 0n, retrying = 0n, suspended = 0n, waitingClaims = 0 } = backlog ?? {};
        if (running > 0n) {
          all.busy.push(`${running} running in queue ${name}`);
        }
        if (ready > 0n && served.has(name) && !paused && waitingClaims === 0) {
          all.busy.push(`${ready} ready in queue ${name}, which no worker is polling`);
        }
        all.counts += `${name} ${ready} ${retrying} ${suspended}\n`;
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    return all;
  }
}
