import { createContextValues } from "@connectrpc/connect";
import type { Interrupted } from "./attempt-errors.js";
import { interval, type Beats } from "./beats.js";
import type { DeadLetters } from "./dead-letters.js";
import { CarillonError, Code, isFinal, isRefused, isTooLarge, mayRepeat } from "./errors.js";
import { Exchanger, settleAll, type Completion } from "./exchange.js";
import type { ExecutionDelivery } from "./execution.js";
import { ExecutionState } from "./gen/carillon/v1/execution_pb.js";
import type { CompleteItem } from "./gen/carillon/v1/worker_service_pb.js";
import { abandoned, refused, reportsTimeout, stuck } from "./outcome.js";
import { brief } from "./result.js";
import { homeKey } from "./spread.js";
import { backoff, sleep } from "./time.js";
import type { WorkerSetup } from "./worker-setup.js";

/** The longest that a success waits for the attempt's last checkpoint to be stored. */
const successFlushMs = 1000;
/** How long other outcomes wait for it, unless the heartbeat interval is longer. */
const flushMs = 30_000;
/** Bounds one call, in items. */
const maxItems = 1000;

/** The outcome that the server has accepted, which may have replaced one that it refused, and the execution's new state. */
interface Accepted {
  item: CompleteItem;
  state: ExecutionState | undefined;
}

/** Reports the outcomes of one run's attempts to the server. */
export class Reports {
  /** Holds the completions that the next claim takes along. */
  readonly exchanger: Exchanger;
  readonly #worker: WorkerSetup;
  readonly #beats: Beats;
  readonly #deadLetters: DeadLetters;
  readonly #home: { name: string };
  /** Is aborted when the run gives up on the reports that are left. */
  readonly #work: AbortSignal;
  /** The waits for last checkpoints, which end with #work. */
  readonly #flushing = new Set<AbortController>();
  readonly #completions: Completion[] = [];
  #completing = false;

  constructor(worker: WorkerSetup, beats: Beats, deadLetters: DeadLetters, home: { name: string }, work: AbortSignal) {
    this.#worker = worker;
    this.#beats = beats;
    this.#deadLetters = deadLetters;
    this.#home = home;
    this.#work = work;
    this.exchanger = new Exchanger(worker.carillon, (completion) => this.#complete(completion));
    work.addEventListener("abort", () => this.#flushing.forEach((wait) => wait.abort()));
  }

  /** Settles an execution. The heartbeats go on until that is done. */
  async report(e: ExecutionDelivery, item: CompleteItem | undefined): Promise<void> {
    const logs = e.log.close();
    let accepted: Accepted | undefined;
    if (item !== undefined && !e.guard.isSettled) {
      item.logs = logs;
      e.guard.finished(item, e.news);
      // Without an await, the outcome is queued before the claim for this slot is sent.
      if (e.news !== undefined) {
        await this.#sendProgress(e, item.outcome.case === "succeeded");
      }
      accepted = await this.#settle(e, item);
    } else if (item === undefined && logs.length > 0) {
      await this.#settle(e, { ...abandoned(e, e.control.signal.reason as Interrupted), logs });
    }
    if (accepted?.state === ExecutionState.DEAD && accepted.item.outcome.case !== "failed") {
      this.#worker.config.logger.warn("the job has become a dead letter, because it may not start again", e.logFields);
    }
    this.#deadLetters.ended(e, accepted?.item ?? item, accepted?.state);
    e.guard.settled();
    this.#beats.remove(e);
  }

  /** Reports the timeout of a stuck handler, so that its job can be retried, unless the lease has already ended. */
  async giveUp(e: ExecutionDelivery): Promise<void> {
    if (this.#beats.remove(e)) {
      await this.#settle(e, stuck(e.lease));
    }
  }

  /**
   * Sends the last checkpoint. A success has no next attempt to read it, so it gets one brief try. Other outcomes retry until the
   * server responds, but not indefinitely: heartbeats whose responses come too late still keep the lease alive.
   */
  async #sendProgress(e: ExecutionDelivery, succeeded: boolean): Promise<void> {
    const over = new AbortController();
    const flush = async () => {
      for (let tries = 1; e.news !== undefined && !this.#work.aborted; tries++) {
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

  /** Tells the server how an attempt ended, until it is answered or the run's work ends. */
  async #settle(e: ExecutionDelivery, item: CompleteItem): Promise<Accepted | undefined> {
    const { logger } = this.#worker.config;
    let shortened = false;
    let replaced = false;
    for (let tries = 1; ; tries++) {
      // A retry never joins an exchange, so that claims do not wait for a shard that is known to be unavailable.
      const result = await new Promise<CarillonError | ExecutionState | undefined>((settled) =>
        tries === 1 ? this.exchanger.add({ item, settled }) : this.#complete({ item, settled }),
      );
      if (typeof result !== "object") {
        return { item, state: result };
      }
      const failed = result;
      if (e.guard.isSettled) {
        return;
      }
      if (this.#work.aborted) {
        const succeeded = item.outcome.case === "succeeded";
        logger.warn(
          "completion not delivered: when the lease has ended the attempt counts as lost, and the next one follows if one is left",
          { ...e.logFields, succeeded, error: failed },
        );
        return;
      }
      if (isRefused(failed) && item.logs.length > 0 && (item.outcome.case === "succeeded" || isTooLarge(failed))) {
        // The lines may have made the request too large for a proxy, which must not change the outcome.
        item = { ...item, logs: [] };
      } else if (isTooLarge(failed) && item.outcome.case === "succeeded" && item.outcome.value.result.length > 0 && !shortened) {
        // The work is done, and must not run again.
        logger.warn("completion refused as too large, sending it with a truncated result", { ...e.logFields, error: failed });
        item.outcome.value.result = brief(item.outcome.value.result, e.execution.contentType);
        shortened = true;
      } else if (isRefused(failed) && !replaced) {
        // A snooze that is too long, say, must not leave the attempt hanging.
        logger.warn("outcome refused, the attempt fails instead", { ...e.logFields, error: failed });
        item = refused(item, failed.message);
        replaced = true;
      } else if (isFinal(failed) || isRefused(failed) || failed.code === Code.AlreadyExists) {
        if (!reportsTimeout(item)) {
          logger.warn("completion refused", { ...e.logFields, error: failed });
        }
        return;
      }
      await sleep(backoff(tries, failed.retryAfterMs), this.#work);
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
      const options = { signal: this.#work, timeoutMs: 20_000, contextValues: createContextValues().set(homeKey, this.#home) };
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
}
