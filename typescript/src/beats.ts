import { durationMs } from "@bufbuild/protobuf/wkt";
import { Alarm } from "./alarm.js";
import { Interrupted } from "./attempt-errors.js";
import { CarillonError, mayRepeat } from "./errors.js";
import type { ExecutionDelivery } from "./execution.js";
import { HeartbeatStatus, type HeartbeatResult } from "./gen/carillon/v1/worker_service_pb.js";
import type { WorkerSetup } from "./worker-setup.js";

/** Bounds one call. */
const maxBeats = 1000;
/** Bounds the bytes of progress in it: leases must not depend on a large call. */
const maxBeatProgress = 1 << 20;
/** How many checkpoints of the maximum size fit in one call. */
const maxFlushes = maxBeatProgress / (16 << 10);
/** How far apart calls are that are made for new progress. */
const progressMs = 1000;
/** A beat without an answer is followed by the next so soon at the latest: the lease may end before that is due by its interval. */
const afterSilence = (e: ExecutionDelivery) => Math.max(interval(e) / 10, 1000);

/** A third of the lease: two beats may be lost. */
export const interval = (e: ExecutionDelivery) => e.leaseMs / 3;

/** What the responses to heartbeats mean for a run. */
interface Listener {
  interrupt: (e: ExecutionDelivery, reason: Interrupted) => void;
  /** The lease no longer waits for a heartbeat, because it has been renewed or the lease thread has given it back. */
  resolved: (e: ExecutionDelivery) => void;
}

/** Keeps leases alive: one timer for all, and one call for those that are due at about the same time. */
export class Beats {
  readonly #worker: WorkerSetup;
  /** Ends calls that are under way. */
  readonly #work: AbortSignal;
  readonly #listener: Listener;
  /** When the next beat of each is due, on the clock of performance.now. */
  readonly #next = new Map<ExecutionDelivery, number>();
  readonly #alarm = new Alarm(() => this.#beatDue());
  /** When the next call goes that is made for new progress, or went: one for all that have some. */
  #progress = 0;
  /** Those whose last beat had no answer, because a node or their shard is away. */
  readonly #silent = new Set<ExecutionDelivery>();
  /** The executions that wait to send their last progress, and the result of the latest batch of them. */
  #unflushed: ExecutionDelivery[] = [];
  #flushed: Promise<CarillonError | undefined> = Promise.resolve(undefined);

  constructor(worker: WorkerSetup, work: AbortSignal, listener: Listener) {
    this.#listener = listener;
    this.#worker = worker;
    this.#work = work;
    work.addEventListener("abort", () => this.#alarm.stop());
  }

  /** Takes the earliest time at which the server can have granted the lease. */
  add(e: ExecutionDelivery, grantedAt: number): void {
    // The server ends the lease at the timeout unless a heartbeat has arrived by then. Short attempts need none.
    const timeoutMs = e.lease.attemptTimeout ? durationMs(e.lease.attemptTimeout) : Infinity;
    const at = grantedAt + Math.min(interval(e), timeoutMs / 4);
    e.confirmAfter = grantedAt + Math.min(e.leaseMs, timeoutMs) / 2;
    this.#next.set(e, at);
    this.#arm(at);
  }

  /** Tells the server in time that the worker enforces a timeout which starts now. Earlier heartbeats have not said so. */
  timeoutStarted(e: ExecutionDelivery, timeoutMs: number): void {
    this.#expedite(e, performance.now() + timeoutMs / 4);
  }

  /** Stops renewing a lease, and reports whether it was being renewed. */
  remove(e: ExecutionDelivery): boolean {
    this.#silent.delete(e);
    return this.#next.delete(e);
  }

  /** Makes all heartbeats due now. */
  hurry(): void {
    this.#next.forEach((_, e) => this.#next.set(e, performance.now()));
    this.#arm();
  }

  /** Makes the next beat of an execution due at a time, unless it is due earlier or its lease is over. */
  #expedite(e: ExecutionDelivery, at: number): void {
    if (at < (this.#next.get(e) ?? -Infinity)) {
      this.#next.set(e, at);
      this.#arm(at);
    }
  }

  /** Brings the beat of one forward that has new progress. */
  soon(e: ExecutionDelivery): void {
    const now = performance.now();
    if (!this.#next.has(e) || e.carrying) {
      return; // The end of that heartbeat sees to it.
    }
    if (this.#progress <= now) {
      this.#progress = now + progressMs;
    }
    this.#expedite(e, this.#progress);
  }

  /** Sends the last progress of an attempt, together with that of others that end before the previous batch does. */
  flush(e: ExecutionDelivery): Promise<CarillonError | undefined> {
    if (this.#unflushed.length === 0 || this.#unflushed.length === maxFlushes) {
      const batch: ExecutionDelivery[] = (this.#unflushed = []);
      this.#flushed = this.#flushed.then(async () => {
        for (let busy; (busy = batch.find((one) => one.carrying));) {
          await busy.carrying;
        }
        const unsent = batch.splice(0).filter((one) => one.news !== undefined);
        return unsent.length > 0 ? this.beat(unsent) : undefined;
      });
    }
    this.#unflushed.push(e);
    return this.#flushed;
  }

  #arm(at = Math.min(...this.#next.values())): void {
    this.#alarm.ringBy(at);
  }

  #beatDue(): void {
    const now = performance.now();
    const due: ExecutionDelivery[] = [];
    for (const [e, at] of this.#next) {
      if (e.guard.isSettled) {
        this.remove(e);
        this.#listener.resolved(e);
      } else if (at - now <= interval(e) / 8 && due.length < maxBeats) {
        // A little early, to go along with others.
        due.push(e);
        this.#next.set(e, now + interval(e));
      }
    }
    if (due.length > 0) {
      void this.beat(due); // The next beat is its retry.
    }
    this.#arm();
  }

  /**
   * Sends one heartbeat for several, and says why some had no answer. One at a time carries an execution's progress, so that none
   * is overtaken by an older one.
   */
  async beat(executions: ExecutionDelivery[]): Promise<CarillonError | undefined> {
    const carried = whoseTurn(executions);
    const news = executions.map((e) => (carried.has(e) ? e.news : undefined));
    const call = this.#send(executions, news);
    const now = performance.now();
    for (const e of carried) {
      e.carrying = call;
      e.lastCarried = now;
    }
    const failed = await call;
    carried.forEach((e) => (e.carrying = undefined));
    executions.filter((e) => e.news !== undefined).forEach((e) => this.soon(e));
    return failed;
  }

  /** Makes the call. It ends before the next one is due, unless that is brought forward; if it fails the leases are as they were. */
  async #send(executions: ExecutionDelivery[], news: (Uint8Array | undefined)[]): Promise<CarillonError | undefined> {
    const { carillon, config } = this.#worker;
    const items = executions.map((e, i) => ({
      executionId: e.id,
      leaseToken: e.token,
      progress: news[i],
      workerEnforcesTimeout: e.timeoutAt !== undefined,
    }));
    const timeoutMs = Math.min(...executions.map(interval)) * (7 / 8);
    const sentAt = performance.now();
    try {
      const answer = await carillon.workers.heartbeat({ worker: config.name, items }, { signal: this.#work, timeoutMs });
      const silent: ExecutionDelivery[] = [];
      let error: CarillonError | undefined;
      answer.results.forEach((result, i) => {
        const failed = result.error && CarillonError.fromItem(result.error);
        if (failed && mayRepeat(failed, true)) {
          // A shard that is away has a word for each of its executions.
          silent.push(executions[i]!);
          error = failed;
        } else {
          this.#beaten(executions[i]!, result, news[i], sentAt);
        }
      });
      this.#heard(executions, silent, error);
      return error;
    } catch (error) {
      this.#heard(executions, executions, error);
      return CarillonError.from(error);
    }
  }

  /** Notes which executions of a call had no answer, and brings their next beat forward. An outage is told once, and its end. */
  #heard(executions: ExecutionDelivery[], silent: ExecutionDelivery[], error: unknown): void {
    if (this.#work.aborted) {
      return;
    }
    const { logger } = this.#worker.config;
    const before = this.#silent.size;
    executions.forEach((e) => this.#silent.delete(e));
    for (const e of silent) {
      const at = this.#next.get(e);
      if (at !== undefined) {
        this.#silent.add(e);
        this.#next.set(e, Math.min(at, performance.now() + afterSilence(e)));
      }
    }
    this.#arm();
    if (before === 0 && this.#silent.size > 0) {
      logger.warn("heartbeat failed, retrying until the server responds", { executions: silent.length, error });
    } else if (before > 0 && this.#silent.size === 0) {
      logger.info("heartbeats are succeeding again");
    }
  }

  /** Does what the answer to a heartbeat asks for. */
  #beaten(e: ExecutionDelivery, result: HeartbeatResult, news: Uint8Array | undefined, sentAt: number): void {
    if (result.error) {
      this.#worker.config.logger.warn("heartbeat refused", { ...e.logFields, error: CarillonError.fromItem(result.error) });
      return;
    }
    if (result.status === HeartbeatStatus.LOST) {
      this.remove(e);
      this.#listener.interrupt(e, new Interrupted("lost"));
      return;
    }
    e.confirmAfter = Math.max(e.confirmAfter, sentAt + e.leaseMs / 2);
    if (e.news === news) {
      e.news = undefined;
    }
    if (result.status === HeartbeatStatus.CANCEL_REQUESTED) {
      this.#listener.interrupt(e, new Interrupted("cancelled"));
    } else {
      this.#listener.resolved(e);
    }
  }
}

/** Those whose progress a call takes along. Its room goes to those that had none for longest. */
function whoseTurn(executions: ExecutionDelivery[]): Set<ExecutionDelivery> {
  const carried = new Set<ExecutionDelivery>();
  let room = maxBeatProgress;
  for (const e of executions.toSorted((a, b) => a.lastCarried - b.lastCarried)) {
    if (e.news !== undefined && !e.carrying && e.news.length <= room) {
      carried.add(e);
      room -= e.news.length;
    }
  }
  return carried;
}
