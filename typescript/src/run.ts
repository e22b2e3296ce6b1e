import { durationMs } from "@bufbuild/protobuf/wkt";
import { Alarm } from "./alarm.js";
import { Interrupted, TimedOut } from "./attempt-errors.js";
import { Beats } from "./beats.js";
import { Claims, type Slots } from "./claims.js";
import { DeadLetters } from "./dead-letters.js";
import { withDurableOutcome } from "./durable/handler.js";
import { Journal } from "./durable/journal.js";
import { Lingering } from "./durable/lingering.js";
import { JournalSender } from "./durable/sender.js";
import { ServerStore, type StoreContext } from "./durable/server-store.js";
import { Execution, type ExecutionDelivery } from "./execution.js";
import type { CompleteItem, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import { deliveryKey } from "./keys.js";
import { LogSender } from "./log-sender.js";
import { OutcomeLog } from "./outcome-log.js";
import { publicText, released, succeeded, thrown, timedOut } from "./outcome.js";
import type { Platform } from "./platform.js";
import { Prefetch } from "./prefetch.js";
import { Reports } from "./reports.js";
import { ResultWaits } from "./result-waits.js";
import { withSentryScopes } from "./sentry.js";
import { Shutdown } from "./shutdown.js";
import { HandlersStuck, StuckHandlers } from "./stuck.js";
import { Countdown } from "./timeout.js";
import { continueTrace } from "./trace.js";
import type { WorkerSetup } from "./worker-setup.js";

/** How long completions are tried at least after the last handler of a stopping worker has ended. */
const drainMs = 10_000;

/** One run of a worker. It starts handlers in its slots, and stops them. Claims brings the executions, and Reports sends their outcomes. */
export class Run {
  readonly #worker: WorkerSetup;
  readonly #platform: Platform;
  /** Ends the claims, on request or because of stuck handlers. */
  readonly #stopping = new AbortController();
  /** Outlives the order to stop: heartbeats and completions go on under it until everything is settled. */
  readonly #work = new AbortController();
  readonly #beats: Beats;
  readonly #claims: Claims;
  readonly #prefetch: Prefetch;
  readonly #reports: Reports;
  readonly #deadLetters: DeadLetters;
  readonly #journals: StoreContext;
  readonly #logs: LogSender;
  readonly #outcomes: OutcomeLog;
  readonly #stuck: StuckHandlers;
  readonly #waits: ResultWaits;
  /** The claimed executions that have not started, and the loop that starts them while slots are free. */
  readonly #waiting = new Set<ExecutionDelivery>();
  #starting: Promise<void> | undefined;
  /** Rings when a prefetched execution may have waited too long. */
  readonly #overdue = new Alarm(() => this.#releaseOverdue());
  /** Those whose handlers run, and the reports in progress. */
  readonly #handling = new Set<ExecutionDelivery>();
  readonly #unsettled = new Set<Promise<void>>();
  /** Called when a handler has ended, and when the run is told to stop. */
  #freed: () => void = () => {};
  #shutdown: Shutdown | undefined;
  #isGraceOver = false;
  /** The error that has ended the claims, and the reason why the latest child for an isolated handler could not start. */
  #fatal: string | undefined;
  #startProblem: string | undefined;
  readonly #reportStart = (problem: string | undefined) => void (this.#startProblem = problem);

  constructor(worker: WorkerSetup, platform: Platform) {
    const { config } = worker;
    this.#worker = worker;
    this.#platform = platform;
    this.#prefetch = new Prefetch(platform.canPrefetch ? config.prefetch : 0, config.concurrency);
    this.#outcomes = new OutcomeLog(config.logger);
    this.#waits = new ResultWaits(config.concurrency, config.logger);
    this.#deadLetters = new DeadLetters(config.logger);
    this.#stuck = new StuckHandlers(config, (e, reason) => {
      e.failure = { error: reason, interruption: e.control.signal.reason as Interrupted };
      this.#deadLetters.ended(e);
      this.#giveUpIfOverdue(e);
      if (this.#stuck.reachedLimit) {
        this.#stopping.abort();
      }
      this.#freed();
    });
    this.#beats = new Beats(worker, this.#work.signal, {
      interrupt: (e, reason) => this.#interrupt(e, reason),
      // A loop that is in progress may have passed the execution.
      resolved: (e) => this.#waiting.has(e) && void Promise.resolve(this.#starting).then(() => this.#fillSlots()),
    });
    this.#journals = {
      sender: new JournalSender(worker.carillon.journals, this.#work.signal),
      beats: this.#beats,
      lingering: new Lingering(() => this.#handling.size < config.concurrency && !this.#stopping.signal.aborted),
      runEnded: this.#work.signal,
      noticeStopSignal: (e, error) => this.#noticeStopSignal(e, error),
      interrupt: (e, reason) => this.#interrupt(e, reason),
    };
    this.#stopping.signal.addEventListener("abort", () => this.#journals.lingering.review());
    this.#logs = new LogSender(worker, this.#work.signal);
    const home = { name: "" };
    const slots: Slots = {
      taken: () => this.#handling.size + this.#waiting.size,
      onFreed: (listener) => (this.#freed = listener),
      accept: (lease, grantedAt) => this.#accept(lease, grantedAt),
      enqueue: (claimed) => {
        claimed.forEach((e) => this.#waiting.add(e));
        this.#overdue.ringBy(claimed.at(-1)?.startBy ?? Infinity);
        return this.#fillSlots();
      },
      release: (e) => this.#start(e, false),
      track: (promise) => this.#track(promise),
    };
    this.#reports = new Reports(worker, this.#beats, this.#deadLetters, home, this.#work.signal);
    const { exchanger } = this.#reports;
    this.#claims = new Claims(worker, { platform, exchanger, beats: this.#beats, slots, prefetch: this.#prefetch, home });
  }

  async run(stop: AbortSignal, hurry?: AbortSignal): Promise<void> {
    const shutdown = (this.#shutdown = new Shutdown(stop));
    const wake = () => {
      shutdown.begin();
      this.#stopping.abort();
      this.#freed();
    };
    if (stop.aborted) {
      return;
    }
    stop.addEventListener("abort", wake);
    try {
      await this.#worker.prepare?.(stop, this.#work.signal, this.#worker.config.logger);
      await this.#claims.run(this.#stopping.signal);
    } catch (error) {
      this.#fatal = `the worker cannot claim jobs: ${publicText(error)}`;
      throw error;
    } finally {
      stop.removeEventListener("abort", wake);
      this.#reports.exchanger.follow(false);
      this.#stopping.abort();
      this.#overdue.stop();
      this.#waiting.forEach((e) => this.#start(e));
      await this.#stop(hurry);
    }
    if (this.#stuck.reachedLimit || this.#stuck.count > 0) {
      const error = new HandlersStuck(this.#stuck.count || this.#worker.config.maxStuck);
      this.#worker.config.logger.error(error.message);
      throw error;
    }
  }

  /** Returns the reason why the run cannot work, if there is one. */
  problem(): string | undefined {
    const { concurrency, maxStuck } = this.#worker.config;
    if (this.#stuck.reachedLimit || this.#stuck.count >= concurrency) {
      return new HandlersStuck(this.#stuck.count || maxStuck).message;
    }
    if (this.#stopping.signal.aborted) {
      return this.#fatal;
    }
    return this.#startProblem ?? this.#platform.problem?.() ?? this.#claims.problem();
  }

  #accept(lease: Lease, grantedAt: number): ExecutionDelivery {
    const e = new Execution(lease)[deliveryKey];
    e.guard = this.#platform.adopt(lease);
    e.logger = this.#worker.config.logger;
    e.runEnded = this.#work.signal;
    e.reportStart = this.#reportStart;
    e.listItems = (step, pageToken) =>
      this.#worker.carillon.steps.listItems({ id: e.id, leaseToken: e.token, step, pageToken }, { signal: e.control.signal });
    e.lingerMs = this.#worker.config.lingerMs;
    e.stuckAfterMs = this.#worker.config.stuckAfterMs;
    e.scope = this.#platform.durable?.newScope(e.logger);
    e.newJournal = () => new Journal(e, new ServerStore(e, this.#journals), this.#platform.durable);
    this.#beats.add(e, grantedAt);
    e.hasNews = () => this.#beats.soon(e);
    if (this.#worker.config.captureLogs) {
      e.log.onLines = () => this.#logs.enqueue(e);
    }
    return e;
  }

  /** Starts waiting executions in order, until none is left or no slot is free. An old lease waits for its heartbeat, which is due. */
  #fillSlots(): Promise<void> {
    return (this.#starting ??= Promise.resolve().then(async () => {
      for (const e of this.#waiting) {
        if (this.#handling.size >= this.#worker.config.concurrency) {
          break;
        }
        if (e.needsConfirmation && !e.guard.isSettled) {
          continue;
        }
        this.#start(e);
        await this.#platform.pause();
        while (this.#shutdown?.polling) {
          await this.#shutdown.polling; // The next handler might block the event loop before that failure is reported.
          await this.#platform.pause();
        }
      }
      this.#starting = undefined;
    }));
  }

  /** Calls the handler, or releases an execution that should no longer start. Other handlers may have kept it waiting. */
  #start(e: ExecutionDelivery, mayStart = true): void {
    this.#waiting.delete(e);
    const isOverdue = e.isPrefetched && performance.now() >= e.startBy;
    if (isOverdue) {
      this.#prefetch.reset();
      this.#reports.exchanger.follow(false); // Another worker may be idle, so the release does not wait for a claim.
    }
    if (!e.guard.start() || !mayStart || isOverdue || this.#stopping.signal.aborted || e.control.signal.aborted) {
      e.guard.yielded();
      this.#track(this.#reports.report(e, released(e.lease, true)));
      this.#freed();
      return;
    }
    if (e.lease.attemptTimeout) {
      this.#startTimeout(e, durationMs(e.lease.attemptTimeout));
    }
    this.#handling.add(e);
    this.#journals.lingering.review();
    void this.#handle(e).then((item) => this.#finish(e, item));
    e.guard.yielded();
  }

  /** A timeout counts from the lease's arrival, or from now if it was prefetched. */
  #startTimeout(e: ExecutionDelivery, timeoutMs: number): void {
    const leftMs = e.isPrefetched ? timeoutMs : timeoutMs - e.guard.ageMs;
    e.timeoutAt = performance.now() + leftMs;
    e.timeout = new Countdown(leftMs, () => this.#interrupt(e, new TimedOut()));
    this.#beats.timeoutStarted(e, timeoutMs);
  }

  #releaseOverdue(): void {
    const now = performance.now();
    this.#waiting.forEach((e) => (e.startBy <= now ? this.#start(e) : this.#overdue.ringBy(e.startBy)));
  }

  #interrupt(e: ExecutionDelivery, reason: Interrupted): void {
    if (this.#handling.has(e)) {
      this.#stuck.interrupted(e, reason);
    }
    e.control.abort(reason);
    e.hasTimedOut ||= reason instanceof TimedOut;
    this.#giveUpIfOverdue(e);
    if (this.#waiting.has(e)) {
      this.#start(e);
    }
  }

  /** A lease is held beyond the timeout, so that no retry runs beside the handler, but only until that is stuck. */
  #giveUpIfOverdue(e: ExecutionDelivery): void {
    if (e.hasTimedOut && this.#stuck.has(e)) {
      this.#track(this.#reports.giveUp(e));
    }
  }

  /** Interrupts an attempt if the worker's own stop signal has caused an error. */
  async #noticeStopSignal(e: ExecutionDelivery, error: unknown): Promise<void> {
    if (!e.control.signal.aborted && !e.isSuspended && (await this.#shutdown?.explains(error)) && !e.control.signal.aborted) {
      this.#worker.config.logger.info("the attempt is interrupted, because it failed at the worker's stop signal", {
        ...e.logFields,
        error,
      });
      this.#interrupt(e, new Interrupted("shutdown"));
    }
  }

  #track(promise: Promise<void>): void {
    this.#unsettled.add(promise);
    void promise.finally(() => this.#unsettled.delete(promise));
  }

  /** Frees the slot of a handler that has ended. */
  #finish(e: ExecutionDelivery, item: CompleteItem | undefined): void {
    e.timeout?.stop();
    this.#handling.delete(e);
    this.#stuck.remove(e);
    this.#waits.remove(e);
    this.#prefetch.handlerEnded();
    this.#freed();
    this.#track(this.#reports.report(e, item));
    if (this.#waiting.size > 0) {
      void this.#fillSlots();
    }
  }

  /** Calls the handler and says how the attempt ended; of a lost one there is nothing to say. */
  async #handle(e: ExecutionDelivery): Promise<CompleteItem | undefined> {
    const { handler, config } = this.#worker;
    const { signal } = e.control;
    const scope = { job: e.lease, onWait: (change: number) => this.#handling.has(e) && this.#waits.change(e, change) };
    const call = () => withSentryScopes(e, () => this.#platform.observe(scope, () => handler(e.execution, signal)));
    let item: CompleteItem;
    try {
      item = succeeded(e, await withDurableOutcome(e, () => continueTrace(e.lease.headers, call)));
      e.failure = signal.aborted ? { error: signal.reason, interruption: signal.reason as Interrupted } : undefined;
    } catch (error) {
      await this.#noticeStopSignal(e, error);
      e.failure = { error, interruption: signal.reason as Interrupted | undefined };
      const why = e.failure.interruption?.why;
      const isTimeout = signal.reason instanceof TimedOut;
      if (why === "lost" && !isTimeout) {
        config.logger.warn("execution abandoned", { ...e.logFields, error });
        return undefined;
      }
      item = isTimeout ? timedOut(e, error) : thrown(e, error, why === "shutdown", config.waitForUpgradeMs);
      this.#outcomes.record(e, item, error);
      return item;
    }
    this.#outcomes.record(e, item);
    return item;
  }

  /** Sees the run to its end, see Worker.run. */
  async #stop(hurry?: AbortSignal): Promise<void> {
    const graceOver = Promise.withResolvers<void>();
    const interrupt = () => {
      this.#isGraceOver = true;
      this.#handling.forEach((e) => this.#interrupt(e, new Interrupted("shutdown")));
      this.#freed();
      graceOver.resolve();
    };
    const grace = setTimeout(interrupt, this.#worker.config.graceMs);
    hurry?.addEventListener("abort", interrupt);
    if (hurry?.aborted) {
      interrupt();
    }
    const leavesStuck = () => this.#stuck.reachedLimit || (this.#isGraceOver && this.#worker.config.maxStuck > 0);
    while (this.#handling.size > (leavesStuck() ? this.#stuck.count : 0)) {
      await new Promise<void>((resolve) => (this.#freed = resolve));
    }
    const drain = setTimeout(() => void graceOver.promise.then(() => this.#work.abort()), drainMs);
    while (this.#unsettled.size > 0) {
      await Promise.all(this.#unsettled); // The last claim may bring more.
    }
    this.#handling.forEach((e) => e.timeout?.stop());
    await this.#deadLetters.close();
    clearTimeout(drain);
    clearTimeout(grace);
    hurry?.removeEventListener("abort", interrupt);
    this.#work.abort();
  }
}
