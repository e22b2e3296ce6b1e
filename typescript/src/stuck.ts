import { TimedOut, type Interrupted } from "./attempt-errors.js";
import type { Delivery } from "./delivery.js";
import type { ExecutionDelivery } from "./execution.js";
import type { BlockingLimits, Logger } from "./platform.js";
import { stuckAfterLossMs, stuckAfterTimeoutMs } from "./timeout.js";

/** Ends a worker that has left handlers running. */
export class HandlersStuck extends Error {
  constructor(count: number) {
    super(`${count} of the worker's handlers cannot be stopped; restart the process, and use isolate for handlers that may hang`);
  }
}

/** Finds the handlers that keep running long after their signal was aborted. */
export class StuckHandlers {
  readonly #config: BlockingLimits & { logger: Logger };
  readonly #onStuck: (e: ExecutionDelivery, reason: Interrupted) => void;
  readonly #timers = new Map<Delivery, { at: number; timer: ReturnType<typeof setTimeout> }>();
  readonly #stuck = new Set<Delivery>();
  #reachedLimit = false;

  constructor(config: BlockingLimits & { logger: Logger }, onStuck: (e: ExecutionDelivery, reason: Interrupted) => void) {
    this.#config = config;
    this.#onStuck = onStuck;
  }

  get count(): number {
    return this.#stuck.size;
  }

  has(e: Delivery): boolean {
    return this.#stuck.has(e);
  }

  /** Whether `maxStuck` handlers have ever been stuck at once. */
  get reachedLimit(): boolean {
    return this.#reachedLimit;
  }

  /** Starts the clock for a running handler. Of several interruptions, the one with the earliest deadline counts. */
  interrupted(e: ExecutionDelivery, reason: Interrupted): void {
    // An ordinary shutdown is bounded by whoever requested it, but nobody watches the one that stuck handlers cause.
    if (reason.why === "shutdown" && !this.#reachedLimit) {
      return;
    }
    const ms =
      this.#config.stuckAfterMs ?? (reason instanceof TimedOut || reason.why === "shutdown" ? stuckAfterTimeoutMs : stuckAfterLossMs);
    const at = performance.now() + ms;
    const earlier = this.#timers.get(e);
    if (!this.#stuck.has(e) && at < (earlier?.at ?? Infinity)) {
      clearTimeout(earlier?.timer);
      this.#timers.set(e, { at, timer: setTimeout(() => this.#declare(e, reason), ms) });
    }
  }

  remove(e: Delivery): void {
    clearTimeout(this.#timers.get(e)?.timer);
    this.#timers.delete(e);
    this.#stuck.delete(e);
  }

  #declare(e: ExecutionDelivery, reason: Interrupted): void {
    if (e.isKillable) {
      this.#timers.get(e)!.timer = setTimeout(() => this.#declare(e, reason), 1000);
      return;
    }
    const { logger, maxStuck } = this.#config;
    this.#stuck.add(e);
    this.#reachedLimit ||= this.count === maxStuck;
    logger.warn("a handler cannot be stopped, and keeps its slot", { ...e.logFields, reason: reason.message, stuck: this.count, maxStuck });
    this.#onStuck(e, reason);
  }
}
