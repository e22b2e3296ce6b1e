import { Beats, interval } from "./beats.js";
import { CarillonError, Code, isFinal, isRefused, mayRepeat, isTooLarge } from "./errors.js";
import { Exchanger, settleAll, type Completion } from "./exchange.js";
import { Execution, Interrupted, TimedOut } from "./execution.js";
import type { ClaimResponse, CompleteItem, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import { LogSender } from "./log-sender.js";
import { abandoned, refused, released, reportsTimeout, succeeded, thrown, timedOut } from "./outcome.js";
import { brief } from "./result.js";
import { newKey } from "./retry.js";
import { backoff, proxySafeWaitMs, sleep } from "./time.js";
import { armAttemptTimeout } from "./timeout.js";
import type { Worker } from "./worker.js";

/** How long a busy worker lets places come together, so that it does not claim them one by one. */
const lingerMs = 10;
/** How long completions are tried at least after the last handler of a stopping worker has ended. */
const drainMs = 10_000;
/** The longest that a success waits for the attempt's last checkpoint to be stored. */
const successFlushMs = 1000;
/** How long other outcomes wait for it, unless the heartbeat interval is longer. */
const flushMs = 30_000;
/** Bounds one call, in items. */
const maxCompletions = 1000;

/** One run of a worker. */
export class Run {
  readonly #worker: Worker;
  /** Outlives the order to stop: heartbeats and completions go on under it until everything is settled. */
  readonly #work = new AbortController();
  readonly #beats: Beats;
  readonly #exchanger: Exchanger;
  readonly #logs: LogSender;
  /** Those whose handlers run, and all that is not settled yet. */
  readonly #handling = new Set<Execution>();
  readonly #unsettled = new Set<Promise<void>>();
  /** The waits for last checkpoints, which end with #work. */
  readonly #flushing = new Set<AbortController>();
  /** Called when a handler has ended, and when the run is told to stop. */
  #freed: () => void = () => {};
  #shutdown = false;
  #unanswered = false;
  #completions: Completion[] = [];
  #completing = false;

  constructor(worker: Worker) {
    this.#worker = worker;
    this.#beats = new Beats(worker, this.#work.signal);
    this.#logs = new LogSender(worker, this.#work.signal);
    this.#exchanger = new Exchanger(worker.carillon, (completion) => this.#complete(completion));
    this.#work.signal.addEventListener("abort", () => this.#flushing.forEach((wait) => wait.abort()));
  }

  async run(stop: AbortSignal, hurry?: AbortSignal): Promise<void> {
    const wake = () => this.#freed();
    stop.addEventListener("abort", wake);
    if (this.#worker.config.captureLogs) {
      this.#logs.warnIfUnsupported();
    }
    try {
      await this.#claims(stop);
    } finally {
      stop.removeEventListener("abort", wake);
      this.#exchanger.follow(false);
      await this.#stop(hurry);
    }
  }

  /** Takes executions while there are places. A claim whose answer is lost keeps its id and its size until it has one. */
  async #claims(stop: AbortSignal): Promise<void> {
    const waitMs = Math.min(this.#worker.config.waitMs, proxySafeWaitMs);
    let claim: { id: string; n: number } | undefined;
    for (let failures = 0; ; ) {
      const free = await this.#places(stop);
      if (stop.aborted) {
        this.#track(this.#reclaim(claim)); // The grace begins now.
        return;
      }
      claim ??= { id: newKey(), n: free };
      let repeated = failures > 0;
      try {
        let answer: ClaimResponse | undefined;
        if (this.#exchanger.hasCompletions) {
          answer = await this.#exchanger.send(this.#worker.claimRequest(claim.id, !repeated, claim.n), stop);
          repeated ||= answer === undefined;
        }
        if (answer === undefined) {
          this.#exchanger.follow(false);
          answer = await this.#worker.claim(claim.id, !repeated, claim.n, waitMs, stop, (failed) => {
            repeated = true;
            this.#sayUnanswered(failed);
          });
        }
        this.#exchanger.follow(answer.suggestExchange);
        this.#sayAnswered();
        claim = undefined;
        failures = 0;
        const started = answer.leases.map((lease) => this.#start(lease));
        if (answer.heartbeatNow) {
          this.#beats.hurry();
        } else if (repeated) {
          this.#beats.hurry(started); // Their leases may be as old as the first try.
        }
      } catch (error) {
        if (stop.aborted) {
          this.#track(this.#reclaim(claim)); // The grace begins now.
          return;
        }
        if (isFinal(error)) {
          throw error;
        }
        this.#sayUnanswered(error);
        await sleep(backoff(++failures + 4), stop);
      }
    }
  }

  /** Tells at once that a claim failed, but not again until one was answered. */
  readonly #sayUnanswered = (error: unknown): void => {
    if (!this.#unanswered) {
      this.#unanswered = true;
      this.#worker.config.logger.warn("claim failed, trying until one is answered", { error });
    }
  };

  #sayAnswered(): void {
    if (this.#unanswered) {
      this.#unanswered = false;
      this.#worker.config.logger.info("claims are answered again");
    }
  }

  /** Waits until a handler may be started, then briefly for the running ones to end, and says how many may. */
  async #places(stop: AbortSignal): Promise<number> {
    const { concurrency } = this.#worker.config;
    const waitMs = Math.max(this.#handling.size >= concurrency ? lingerMs : 0, this.#exchanger.lingerMs);
    while (this.#handling.size >= concurrency && !stop.aborted) {
      await new Promise<void>((resolve) => (this.#freed = resolve));
    }
    const isReady = () => this.#handling.size === 0 || stop.aborted;
    if (waitMs > 0 && !isReady()) {
      const ready = new AbortController();
      this.#freed = () => isReady() && ready.abort();
      await sleep(waitMs, ready.signal);
    }
    return concurrency - this.#handling.size;
  }

  /** Asks for what the claim that the stop interrupted may have been granted, to give it back at once. */
  async #reclaim(claim: { id: string; n: number } | undefined): Promise<void> {
    if (claim === undefined) {
      return;
    }
    try {
      const { leases } = await this.#worker.claim(claim.id, false, claim.n, 0, AbortSignal.timeout(drainMs), this.#sayUnanswered);
      leases.forEach((lease) => this.#track(this.#settle(released(lease))));
    } catch (error) {
      this.#worker.config.logger.warn("last claim not settled", { error });
    }
  }

  #start(lease: Lease): Execution {
    const e = new Execution(lease);
    this.#handling.add(e);
    this.#beats.add(e);
    e.hasNews = () => this.#beats.soon(e);
    e.beatBy = (at) => this.#beats.expedite(e, at);
    if (this.#worker.config.captureLogs) {
      e.log.onLines = () => this.#logs.enqueue(e);
    }
    if (this.#shutdown) {
      e.control.abort(new Interrupted("shutdown"));
    }
    this.#track(this.#execute(e).finally(armAttemptTimeout(e, lease)));
    return e;
  }

  #track(promise: Promise<void>): void {
    this.#unsettled.add(promise);
    void promise.finally(() => this.#unsettled.delete(promise));
  }

  /** Runs the handler and settles the execution. The heartbeats go on until that is done. */
  async #execute(e: Execution): Promise<void> {
    const item = await this.#handle(e);
    const logs = e.log.close();
    this.#handling.delete(e);
    this.#freed();
    if (item?.outcome.case === "failed") {
      const { error, nonRetryable } = item.outcome.value;
      this.#worker.config.logger.warn("attempt failed", { execution: e.id, attempt: e.attempt, error, nonRetryable });
    }
    if (item !== undefined) {
      item.logs = logs;
      // Without an await, the outcome is queued before the claim for this slot is sent.
      if (e.news !== undefined) {
        await this.#tellProgress(e, item.outcome.case === "succeeded");
      }
      await this.#settle(item, e.contentType);
    } else if (logs.length > 0) {
      await this.#settle({ ...abandoned(e, e.control.signal.reason as Interrupted), logs });
    }
    this.#beats.remove(e);
  }

  /**
   * Sends the last checkpoint. A success has no next attempt to read it, so it gets one brief try. Other outcomes retry until the
   * server responds, but not indefinitely: heartbeats whose responses come too late still keep the lease alive.
   */
  async #tellProgress(e: Execution, succeeded: boolean): Promise<void> {
    const over = new AbortController();
    const flush = async () => {
      for (let tries = 1; e.news !== undefined && !this.#work.signal.aborted; tries++) {
        const failed = await this.#beats.flush(e);
        if (!failed || succeeded || !mayRepeat(failed, true) || !(await sleep(backoff(tries, failed.retryAfterMs), over.signal))) {
          return;
        }
      }
    };
    const limitMs = succeeded ? Math.min(successFlushMs, interval(e)) : Math.max(flushMs, interval(e));
    this.#flushing.add(over);
    await Promise.race([flush(), sleep(limitMs, over.signal)]);
    this.#flushing.delete(over);
    over.abort();
  }

  /** Calls the handler and says how the attempt ended; of a lost one there is nothing to say. */
  async #handle(e: Execution): Promise<CompleteItem | undefined> {
    try {
      return succeeded(e, await this.#worker.handler(e, e.control.signal));
    } catch (error) {
      if (e.control.signal.reason instanceof TimedOut) {
        return timedOut(e, error);
      }
      const why = e.control.signal.aborted ? (e.control.signal.reason as Interrupted).why : undefined;
      if (why === "lost") {
        this.#worker.config.logger.warn("execution abandoned", { execution: e.id, attempt: e.attempt, error });
        return undefined;
      }
      return thrown(e, error, why === "shutdown");
    }
  }

  /** Tells the server how an attempt ended, until it is answered or the run's work ends. */
  async #settle(item: CompleteItem, contentType = ""): Promise<void> {
    const { logger } = this.#worker.config;
    const execution = item.executionId;
    let shortened = false;
    let replaced = false;
    for (let tries = 1; ; tries++) {
      // A retry never joins an exchange, so that claims do not wait for a shard that is known to be unavailable.
      const failed = await new Promise<CarillonError | undefined>((settled) =>
        tries === 1 ? this.#exchanger.add({ item, settled }) : this.#complete({ item, settled }),
      );
      if (failed === undefined) {
        return;
      }
      if (this.#work.signal.aborted) {
        const succeeded = item.outcome.case === "succeeded";
        logger.warn(
          "completion not delivered: when the lease has ended the attempt counts as lost, and the next one follows if one is left",
          { execution, succeeded, error: failed },
        );
        return;
      }
      if (isRefused(failed) && item.logs.length > 0 && (item.outcome.case === "succeeded" || isTooLarge(failed))) {
        // The lines may have made the request too large for a proxy, which must not change the outcome.
        item = { ...item, logs: [] };
      } else if (isTooLarge(failed) && item.outcome.case === "succeeded" && item.outcome.value.result.length > 0 && !shortened) {
        // The work is done, and must not run again.
        logger.warn("completion refused as too large, sending it with a truncated result", { execution, error: failed });
        item.outcome.value.result = brief(item.outcome.value.result, contentType);
        shortened = true;
      } else if (isRefused(failed) && !replaced) {
        // A snooze that is too long, say, must not leave the attempt hanging.
        logger.warn("outcome refused, the attempt fails instead", { execution, error: failed });
        item = refused(item, failed.message);
        replaced = true;
      } else if (isFinal(failed) || isRefused(failed) || failed.code === Code.AlreadyExists) {
        if (!reportsTimeout(item)) {
          logger.warn("completion refused", { execution, error: failed });
        }
        return;
      }
      await sleep(backoff(tries, failed.retryAfterMs), this.#work.signal);
    }
  }

  /** Sends a completion together with others: while a call is under way the next ones gather. */
  #complete(completion: Completion): void {
    this.#completions.push(completion);
    if (!this.#completing) {
      this.#completing = true;
      void this.#sendCompletions();
    }
  }

  async #sendCompletions(): Promise<void> {
    await Promise.resolve(); // Others of this moment come along.
    while (this.#completions.length > 0) {
      await this.#sendBatch(this.#completions.splice(0, maxCompletions));
    }
    this.#completing = false;
  }

  async #sendBatch(batch: Completion[]): Promise<void> {
    const { carillon, config } = this.#worker;
    const items = batch.map((completion) => completion.item);
    try {
      const options = { signal: this.#work.signal, timeoutMs: 20_000 };
      const answer = await carillon.workers.complete({ worker: config.name, items }, options);
      settleAll(batch, answer.results);
    } catch (error) {
      const failed = CarillonError.from(error);
      if (batch.length > 1 && isRefused(failed)) {
        // Refused whole, for one of them or for the size: each must hear what is wrong with its own.
        const half = batch.length >> 1;
        await this.#sendBatch(batch.slice(0, half));
        await this.#sendBatch(batch.slice(half));
        return;
      }
      batch.forEach(({ settled }) => settled(failed));
    }
  }

  /** Sees the run to its end, see Worker.run. */
  async #stop(hurry?: AbortSignal): Promise<void> {
    let over = () => {};
    const graceOver = new Promise<void>((resolve) => (over = resolve));
    const interrupt = () => {
      this.#shutdown = true;
      this.#handling.forEach((e) => e.control.abort(new Interrupted("shutdown")));
      over();
    };
    const grace = setTimeout(interrupt, this.#worker.config.graceMs);
    hurry?.addEventListener("abort", interrupt);
    if (hurry?.aborted) {
      interrupt();
    }
    while (this.#handling.size > 0) {
      await new Promise<void>((resolve) => (this.#freed = resolve));
    }
    const drain = setTimeout(() => void graceOver.then(() => this.#work.abort()), drainMs);
    while (this.#unsettled.size > 0) {
      await Promise.all(this.#unsettled); // The last claim may bring more.
    }
    clearTimeout(drain);
    clearTimeout(grace);
    hurry?.removeEventListener("abort", interrupt);
    this.#work.abort();
  }
}
