/** The configuration of a worker, with its defaults and limits. */
import type { Carillon } from "./client.js";
import { enterHandler } from "./durable/handler.js";
import { deliveryOf } from "./execution.js";
import { preparations, type Handler } from "./handler.js";
import { openPlatformKey, serveHealthKey } from "./keys.js";
import { adaptLogger } from "./logger.js";
import { wrapped, type Middleware } from "./middleware.js";
import { whole, within } from "./range.js";
import { maxTimerMs } from "./timeout.js";

/** What a worker takes and how. Only `queues` is required. */
export interface WorkerConfig {
  /** Queues to take from, 1 to 64. */
  queues: string[];
  /**
   * Weights of queues by name, 1 to 1,000; those without one have 1. With 3 and 1 three of four executions are of the first while
   * both have some ready.
   */
  weights?: Record<string, number>;
  /** Shown in history. Default: `typescript`; of `work` in `/node` the host's name and the process id. */
  name?: string;
  /** How many handlers run at once, 1 to 1,000. Default: 10. */
  concurrency?: number;
  /**
   * The most executions to claim beyond the free slots, up to 1,000. While there is a backlog, the worker prefetches about as many jobs as
   * it ends in three round trips, and releases those that cannot start soon. 0 turns this off. It needs a client from `connect` of
   * `/node`. Default: 250 with such a client, and otherwise 0.
   */
  prefetch?: number;
  /**
   * Limit on the total size of the executions that one call brings, at most 32 MiB. A call always brings at least one if any is
   * ready. Default, or 0: the server's, 3 MiB.
   */
  claimBytes?: number;
  /** How long an execution stays with a worker that has fallen silent, 1 s to 24 h. Default: each job's own. */
  leaseMs?: number;
  /** How long a call waits for work, at most 60 s. Default: 30 s. */
  waitMs?: number;
  /** How long handlers may go on after the worker was stopped, at most 2,147,483,647 ms (24 days). Default: 20 s. */
  graceMs?: number;
  /**
   * Logs failed attempts, lost leases and calls that fail. It receives a message and then an object with fields, except that pino
   * receives the fields first. Default: the console.
   */
  logger?: Pick<Console, "info" | "warn" | "error">;
  /**
   * Stores what handlers write to `execution.log` with their attempts, where the console and `getExecutionLogs` show it. Of a long
   * log, the first 16 KiB and the last 48 KiB are kept. Default: false.
   */
  captureLogs?: boolean;
  /** Wraps the handler, for example for logging or tracing. The first is the outermost. */
  middleware?: Middleware[];
  /**
   * How long the leases of jobs without an attempt timeout are kept while the event loop is blocked without a break, 1 s to 24 days.
   * Other jobs keep theirs until their timeout. It needs a client from `connect` of `/node`. Default: 10 minutes.
   */
  maxBlockedMs?: number;
  /**
   * How long a handler may run on before it is logged as stuck, 1 ms to 24 days. The retry of an attempt that has timed out waits no
   * longer than this. Default: 10 s after its attempt timeout, and 5 minutes after a cancellation or a lost lease.
   */
  stuckAfterMs?: number;
  /** The number of stuck handlers at which the worker stops with an error, or -1 for never. Default, and at most: the concurrency. */
  maxStuck?: number;
  /**
   * How long a job of an unknown kind waits for a newer worker without using attempts, at most 7 days. 0 makes it an ordinary failure.
   * Default: 1 hour.
   */
  waitForUpgradeMs?: number;
  /**
   * How long a handler that waits in a durable call stays in memory before it is suspended, at most 60 s. It is suspended at once if
   * this is 0, if it sleeps for longer, or if the worker is stopping or has no free slot. Default: 1 s.
   */
  lingerMs?: number;
  /**
   * Serves `GET /healthz` at this address, such as `:8081`, while the worker runs. The probe fails for the reasons of
   * {@link Worker.healthProblem}, and when the event loop is blocked for `maxBlockedMs`. It needs a client from `connect` of `/node`.
   * Default, or empty: no probe; `work` in `/node` defaults to the environment's `CARILLON_HEALTH_ADDRESS`.
   */
  healthAddress?: string;
}

/** @internal The checked arguments of a worker. */
export class WorkerSetup {
  readonly carillon: Carillon;
  readonly handler: Handler;
  readonly config: Required<Omit<WorkerConfig, "leaseMs" | "stuckAfterMs">> & WorkerConfig;
  readonly prepare: ReturnType<typeof preparations.get>;
  /** Checks the health of the latest run. */
  problem: () => string | undefined = () => "the worker has not started";

  constructor(carillon: Carillon, config: WorkerConfig, handler: Handler) {
    if (!Array.isArray(config.queues)) {
      throw new RangeError(`queues: want a list of names, is ${typeof config.queues}`);
    }
    if (typeof handler !== "function") {
      throw new RangeError(`handler: want a function, is ${typeof handler}`);
    }
    this.carillon = carillon;
    this.config = {
      name: "typescript",
      weights: {},
      concurrency: 10,
      prefetch: carillon[openPlatformKey] ? 250 : 0,
      claimBytes: 0,
      waitMs: 30_000,
      graceMs: 20_000,
      logger: console,
      captureLogs: false,
      middleware: [],
      maxBlockedMs: 600_000,
      maxStuck: config.concurrency ?? 10,
      waitForUpgradeMs: 3_600_000,
      lingerMs: 1000,
      healthAddress: "",
      ...Object.fromEntries(Object.entries(config).filter(([, value]) => value !== undefined)),
      queues: [...config.queues],
    };
    this.config.logger = adaptLogger(this.config.logger);
    const entered: Handler = (execution, signal) => {
      const e = deliveryOf(execution); // Middleware may pass another object.
      return e ? enterHandler(e, () => handler(execution, signal)) : handler(execution, signal);
    };
    this.handler = wrapped(entered, this.config.middleware);
    this.prepare = preparations.get(handler);
    within("queues.length", this.config.queues.length, 1, 64);
    for (const [queue, weight] of Object.entries(this.config.weights)) {
      if (!this.config.queues.includes(queue)) {
        throw new RangeError(`weights: ${queue} is not among the queues`);
      }
      whole(`weights.${queue}`, weight, 1, 1000);
    }
    whole("concurrency", this.config.concurrency, 1, 1000);
    whole("prefetch", this.config.prefetch, 0, 1000);
    if (this.config.prefetch > 0 && !carillon[openPlatformKey]) {
      throw new RangeError("prefetch: want a client from connect of /node");
    }
    if (typeof this.config.healthAddress !== "string") {
      throw new RangeError(`healthAddress: want text such as ":8081", is ${typeof this.config.healthAddress}`);
    }
    if (this.config.healthAddress !== "" && !carillon[serveHealthKey]) {
      throw new RangeError("healthAddress: want a client from connect of /node; with another, serve healthProblem yourself");
    }
    whole("claimBytes", this.config.claimBytes, 0, 32 << 20);
    within("waitMs", this.config.waitMs, 0, 60_000);
    within("lingerMs", this.config.lingerMs, 0, 60_000);
    within("graceMs", this.config.graceMs, 0, maxTimerMs);
    within("maxBlockedMs", this.config.maxBlockedMs, 1000, maxTimerMs);
    within("stuckAfterMs", this.config.stuckAfterMs ?? 1, 1, maxTimerMs);
    within("waitForUpgradeMs", this.config.waitForUpgradeMs, 0, 7 * 24 * 3_600_000);
    if (this.config.maxStuck !== -1) {
      whole("maxStuck", this.config.maxStuck, 1, this.config.concurrency);
    }
    if (this.config.leaseMs !== undefined) {
      within("leaseMs", this.config.leaseMs, 1000, 24 * 3600 * 1000);
    }
  }
}
