import { durationMs } from "@bufbuild/protobuf/wkt";
import { createContextValues, type ContextValues } from "@connectrpc/connect";
import { Beats, interval } from "./beats.js";
import { serviceOf } from "./client.js";
import type { Delivery } from "./delivery.js";
import { withDurableOutcome } from "./durable/handler.js";
import { Journal } from "./durable/journal.js";
import { Lingering } from "./durable/lingering.js";
import { JournalSender } from "./durable/sender.js";
import { ServerStore, type StoreContext } from "./durable/server-store.js";
import { CarillonError, Code, isFinal, isRefused, mayRepeat, isTooLarge } from "./errors.js";
import { Exchanger, settleAll, type Completion } from "./exchange.js";
import { Execution, Interrupted, TimedOut } from "./execution.js";
import type { ClaimResponse, CompleteItem, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import { deliveryKey } from "./keys.js";
import { LogSender } from "./log-sender.js";
import { OutcomeLog } from "./outcome-log.js";
import { abandoned, refused, released, reportsTimeout, succeeded, thrown, timedOut } from "./outcome.js";
import type { Platform } from "./platform.js";
import { ResultWaits } from "./result-waits.js";
import { brief } from "./result.js";
import { newKey, retryingKey } from "./retry.js";
import { homeKey } from "./spread.js";
import { HandlersStuck, StuckHandlers } from "./stuck.js";
import { backoff, proxySafeWaitMs, sleep } from "./time.js";
import { Countdown } from "./timeout.js";
import type { WorkerSetup } from "./worker.js";

/** How long a busy worker lets places come together, so that it does not claim them one by one. */
const gatherMs = 10;
/** How long completions are tried at least after the last handler of a stopping worker has ended. */
const drainMs = 10_000;
/** The longest that a success waits for the attempt's last checkpoint to be stored. */
const successFlushMs = 1000;
/** How long other outcomes wait for it, unless the heartbeat interval is longer. */
const flushMs = 30_000;
/** Bounds one call, in items. */
const maxItems = 1000;

/** One run of a worker. */
export class Run {
  readonly #worker: WorkerSetup;
  readonly #platform: Platform;
  /** Ends the claims, on request or because of stuck handlers. */
  readonly #stopping = new AbortController();
  /** Outlives the order to stop: heartbeats and completions go on under it until everything is settled. */
  readonly #work = new AbortController();
  readonly #home = { name: "" };
  readonly #beats: Beats;
  readonly #exchanger: Exchanger;
  readonly #journals: StoreContext;
  readonly #logs: LogSender;
  readonly #outcomes: OutcomeLog;
  readonly #stuck: StuckHandlers;
  readonly #waits: ResultWaits;
  /** The claimed executions that have not started, and the loop that starts them while slots are free. */
  readonly #waiting = new Set<Delivery>();
  #starting: Promise<void> | undefined;
  /** Those whose handlers run, and the reports in progress. */
  readonly #handling = new Set<Delivery>();
  readonly #unsettled = new Set<Promise<void>>();
  /** The waits for last checkpoints, which end with #work. */
  readonly #flushing = new Set<AbortController>();
  /** Called when a handler has ended, and when the run is told to stop. */
  #freed: () => void = () => {};
  #shutdown = false;
  #unanswered = false;
  #completions: Completion[] = [];
  #completing = false;

  constructor(worker: WorkerSetup, platform: Platform) {
    const { config } = worker;
    this.#worker = worker;
    this.#platform = platform;
    this.#outcomes = new OutcomeLog(config.logger);
    this.#waits = new ResultWaits(config.concurrency, config.logger);
    this.#stuck = new StuckHandlers(config, () => {
      if (this.#stuck.reachedLimit) {
        this.#stopping.abort();
      }
      this.#freed();
    });
    this.#beats = new Beats(worker, this.#work.signal, (e, reason) => this.#interrupt(e, reason));
    this.#journals = {
      sender: new JournalSender(worker.carillon, this.#work.signal),
      beats: this.#beats,
      lingering: new Lingering(() => this.#handling.size < config.concurrency && !this.#stopping.signal.aborted),
      runEnded: this.#work.signal,
      interrupt: (e, reason) => this.#interrupt(e, reason),
    };
    this.#stopping.signal.addEventListener("abort", () => this.#journals.lingering.review());
    this.#logs = new LogSender(worker, this.#work.signal);
    this.#exchanger = new Exchanger(worker.carillon, (completion) => this.#complete(completion));
    this.#work.signal.addEventListener("abort", () => this.#flushing.forEach((wait) => wait.abort()));
  }

  async run(stop: AbortSignal, hurry?: AbortSignal): Promise<void> {
    const wake = () => {
      this.#stopping.abort();
      this.#freed();
    };
    if (stop.aborted) {
      return;
    }
    stop.addEventListener("abort", wake);
    if (this.#worker.config.captureLogs) {
      this.#logs.warnIfUnsupported();
    }
    try {
      await this.#worker.prepare?.(stop, this.#work.signal);
      await this.#claims(this.#stopping.signal);
    } finally {
      stop.removeEventListener("abort", wake);
      this.#exchanger.follow(false);
      this.#stopping.abort();
      this.#waiting.forEach((e) => this.#start(e));
      await this.#stop(hurry);
    }
    if (this.#stuck.reachedLimit || this.#stuck.count > 0) {
      const error = new HandlersStuck(this.#stuck.count || this.#worker.config.maxStuck);
      this.#worker.config.logger.error(error.message);
      throw error;
    }
  }

  /** Takes executions while there are places. A claim whose answer is lost keeps its id and its size until it has one. */
  async #claims(stop: AbortSignal): Promise<void> {
    const waitMs = Math.min(this.#worker.config.waitMs, proxySafeWaitMs);
    let claim: { id: string; n: number; sentAt: number } | undefined;
    for (let failures = 0; ; ) {
      const free = await this.#places(stop);
      if (stop.aborted) {
        this.#track(this.#reclaim(claim)); // The grace begins now.
        return;
      }
      claim ??= { id: newKey(), n: free, sentAt: performance.now() };
      let repeated = failures > 0;
      try {
        let answer: ClaimResponse | undefined;
        if (this.#exchanger.hasCompletions) {
          answer = await this.#exchanger.send(this.#worker.claimRequest(claim.id, !repeated, claim.n), stop, this.#claimContext());
          repeated ||= answer === undefined;
        }
        if (answer === undefined) {
          this.#exchanger.follow(false);
          const context = this.#claimContext().set(retryingKey, (failed) => {
            repeated = true;
            this.#sayUnanswered(failed);
          });
          answer = await this.#worker.claim(claim.id, !repeated, claim.n, waitMs, stop, context);
        }
        this.#exchanger.follow(answer.suggestExchange);
        this.#sayAnswered();
        const { sentAt } = claim;
        claim = undefined;
        failures = 0;
        const claimed = answer.leases.map((lease) => this.#accept(lease, sentAt));
        if (answer.heartbeatNow) {
          this.#beats.hurry();
        } else if (repeated) {
          this.#beats.hurry(claimed); // Their leases may be as old as the first try.
        }
        claimed.forEach((e) => this.#waiting.add(e));
        await this.#fillSlots();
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

  #claimContext(): ContextValues {
    return this.#platform.claimContext().set(homeKey, this.#home);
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

  /** Waits until an execution may be claimed, then briefly for more capacity, and says how many may. */
  async #places(stop: AbortSignal): Promise<number> {
    const { concurrency, prefetch } = this.#worker.config;
    const free = () => concurrency + prefetch - this.#handling.size - this.#waiting.size;
    const waitMs = Math.max(free() <= 0 ? gatherMs : 0, this.#exchanger.lingerMs);
    while (free() <= 0 && !stop.aborted) {
      await new Promise<void>((resolve) => (this.#freed = resolve));
    }
    const isReady = () => free() >= concurrency + prefetch / 2 || stop.aborted;
    if (waitMs > 0 && !isReady()) {
      const ready = new AbortController();
      this.#freed = () => isReady() && ready.abort();
      await sleep(waitMs, ready.signal);
    }
    return Math.min(free(), maxItems);
  }

  /** Asks for what the claim that the stop interrupted may have been granted, to give it back at once. */
  async #reclaim(claim: { id: string; n: number } | undefined): Promise<void> {
    if (claim === undefined) {
      return;
    }
    try {
      const context = this.#claimContext().set(retryingKey, this.#sayUnanswered);
      const { leases } = await this.#worker.claim(claim.id, false, claim.n, 0, AbortSignal.timeout(drainMs), context);
      leases.forEach((lease) => this.#start(this.#accept(lease, -Infinity)));
    } catch (error) {
      this.#worker.config.logger.warn("last claim not settled", { error });
    }
  }

  #accept(lease: Lease, claimSentAt: number): Delivery {
    const e = new Execution(lease)[deliveryKey];
    e.guard = this.#platform.adopt(lease);
    e.logger = this.#worker.config.logger;
    e.runEnded = this.#work.signal;
    e.listItems = (step, pageToken) =>
      serviceOf(this.#worker.carillon, "steps").listItems({ id: e.id, leaseToken: e.token, step, pageToken }, { signal: e.control.signal });
    e.renewedAt = claimSentAt;
    e.lingerMs = this.#worker.config.lingerMs;
    e.scope = this.#platform.durable?.newScope(e.logger);
    e.newJournal = () => new Journal(e, new ServerStore(e, this.#journals), this.#platform.durable);
    this.#beats.add(e);
    e.hasNews = () => this.#beats.soon(e);
    e.beatBy = (at) => this.#beats.expedite(e, at);
    if (this.#worker.config.captureLogs) {
      e.log.onLines = () => this.#logs.enqueue(e);
    }
    return e;
  }

  /** Starts waiting executions in order, until none is left or no slot is free. */
  #fillSlots(): Promise<void> {
    return (this.#starting ??= Promise.resolve().then(async () => {
      for (const e of this.#waiting) {
        if (this.#handling.size >= this.#worker.config.concurrency) {
          break;
        }
        this.#start(e);
        await this.#platform.pause();
      }
      this.#starting = undefined;
    }));
  }

  /** Calls the handler, or releases an execution that should no longer start. Other handlers may have kept it waiting. */
  #start(e: Delivery): void {
    this.#waiting.delete(e);
    if (!e.guard.start() || this.#stopping.signal.aborted || e.control.signal.aborted) {
      e.guard.yielded();
      this.#track(this.#report(e, released(e.lease)));
      this.#freed();
      return;
    }
    if (e.lease.attemptTimeout) {
      e.timeout = new Countdown(durationMs(e.lease.attemptTimeout) - e.guard.ageMs, () => this.#interrupt(e, new TimedOut()));
    }
    this.#handling.add(e);
    this.#journals.lingering.review();
    void this.#handle(e).then((item) => this.#finish(e, item));
    e.guard.yielded();
  }

  #interrupt(e: Delivery, reason: Interrupted): void {
    if (this.#handling.has(e)) {
      this.#stuck.interrupted(e, reason);
    }
    e.control.abort(reason);
    if (this.#waiting.has(e)) {
      this.#start(e);
    }
  }

  #track(promise: Promise<void>): void {
    this.#unsettled.add(promise);
    void promise.finally(() => this.#unsettled.delete(promise));
  }

  /** Frees the slot of a handler that has ended. */
  #finish(e: Delivery, item: CompleteItem | undefined): void {
    e.timeout?.stop();
    this.#handling.delete(e);
    this.#stuck.remove(e);
    this.#waits.remove(e);
    this.#freed();
    this.#track(this.#report(e, item));
    if (this.#waiting.size > 0) {
      void this.#fillSlots();
    }
  }

  /** Settles an execution. The heartbeats go on until that is done. */
  async #report(e: Delivery, item: CompleteItem | undefined): Promise<void> {
    const logs = e.log.close();
    if (item !== undefined && !e.guard.isSettled) {
      item.logs = logs;
      e.guard.finished(item, e.news);
      // Without an await, the outcome is queued before the claim for this slot is sent.
      if (e.news !== undefined) {
        await this.#tellProgress(e, item.outcome.case === "succeeded");
      }
      await this.#settle(e, item);
    } else if (item === undefined && logs.length > 0) {
      await this.#settle(e, { ...abandoned(e, e.control.signal.reason as Interrupted), logs });
    }
    e.guard.settled();
    this.#beats.remove(e);
  }

  /**
   * Sends the last checkpoint. A success has no next attempt to read it, so it gets one brief try. Other outcomes retry until the
   * server responds, but not indefinitely: heartbeats whose responses come too late still keep the lease alive.
   */
  async #tellProgress(e: Delivery, succeeded: boolean): Promise<void> {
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
  async #handle(e: Delivery): Promise<CompleteItem | undefined> {
    const { handler, config } = this.#worker;
    const { signal } = e.control;
    const observer = (change: number) => this.#handling.has(e) && this.#waits.change(e, change);
    let item: CompleteItem;
    try {
      item = succeeded(e, await withDurableOutcome(e, () => this.#platform.observe(observer, () => handler(e.execution, signal))));
    } catch (error) {
      const why = (signal.reason as Interrupted | undefined)?.why;
      const isTimeout = signal.reason instanceof TimedOut;
      if (why === "lost" && !isTimeout) {
        config.logger.warn("execution abandoned", { execution: e.id, attempt: e.attempt, error });
        return undefined;
      }
      item = isTimeout ? timedOut(e, error) : thrown(e, error, why === "shutdown", config.waitForUpgradeMs);
      this.#outcomes.record(e, item, error);
      return item;
    }
    this.#outcomes.record(e, item);
    return item;
  }

  /** Tells the server how an attempt ended, until it is answered or the run's work ends. */
  async #settle(e: Delivery, item: CompleteItem): Promise<void> {
    const { logger } = this.#worker.config;
    const execution = item.executionId;
    let shortened = false;
    let replaced = false;
    for (let tries = 1; ; tries++) {
      // A retry never joins an exchange, so that claims do not wait for a shard that is known to be unavailable.
      const failed = await new Promise<CarillonError | undefined>((settled) =>
        tries === 1 ? this.#exchanger.add({ item, settled }) : this.#complete({ item, settled }),
      );
      if (failed === undefined || e.guard.isSettled) {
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
        item.outcome.value.result = brief(item.outcome.value.result, e.execution.contentType);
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
      await this.#sendBatch(this.#completions.splice(0, maxItems));
    }
    this.#completing = false;
  }

  async #sendBatch(batch: Completion[]): Promise<void> {
    const { carillon, config } = this.#worker;
    const items = batch.map((completion) => completion.item);
    try {
      const options = { signal: this.#work.signal, timeoutMs: 20_000, contextValues: createContextValues().set(homeKey, this.#home) };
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
      this.#handling.forEach((e) => this.#interrupt(e, new Interrupted("shutdown")));
      this.#freed();
      over();
    };
    const grace = setTimeout(interrupt, this.#worker.config.graceMs);
    hurry?.addEventListener("abort", interrupt);
    if (hurry?.aborted) {
      interrupt();
    }
    const leavesStuck = () => this.#stuck.reachedLimit || (this.#shutdown && this.#worker.config.maxStuck > 0);
    while (this.#handling.size > (leavesStuck() ? this.#stuck.count : 0)) {
      await new Promise<void>((resolve) => (this.#freed = resolve));
    }
    const drain = setTimeout(() => void graceOver.then(() => this.#work.abort()), drainMs);
    while (this.#unsettled.size > 0) {
      await Promise.all(this.#unsettled); // The last claim may bring more.
    }
    this.#handling.forEach((e) => e.timeout?.stop());
    clearTimeout(drain);
    clearTimeout(grace);
    hurry?.removeEventListener("abort", interrupt);
    this.#work.abort();
  }
}
