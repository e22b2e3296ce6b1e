import { durationMs } from "@bufbuild/protobuf/wkt";
import type { ContextValues } from "@connectrpc/connect";
import type { Beats } from "./beats.js";
import { isFinal, ServerTooOld } from "./errors.js";
import type { Exchanger } from "./exchange.js";
import type { ExecutionDelivery } from "./execution.js";
import type { ClaimResponse, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import type { Platform } from "./platform.js";
import { Prefetch } from "./prefetch.js";
import { newKey, retryingKey, tryMs } from "./retry.js";
import { homeKey } from "./spread.js";
import { StallDetector } from "./stall.js";
import { backoff, proxySafeWaitMs, sleep } from "./time.js";
import type { WorkerSetup } from "./worker-setup.js";

/** How long a busy worker waits for more slots to become free, so that it does not claim for them one by one. */
const gatherMs = 10;
/** How long a stopping worker tries to repeat its last claim. */
const reclaimMs = 10_000;
/** Bounds one claim. */
const maxExecutions = 1000;

/** What the claim loop needs from the run that executes its leases. */
export interface Slots {
  /** Returns the number of executions that run or wait to start. */
  taken(): number;
  /** Sets the one function that is called when a slot becomes free, and when the run is told to stop. */
  onFreed(listener: () => void): void;
  /** Takes the earliest time at which the server can have granted the lease. */
  accept(lease: Lease, grantedAt: number): ExecutionDelivery;
  /** Starts as many of the executions as have a free slot, and keeps the others for later. */
  enqueue(claimed: ExecutionDelivery[]): Promise<void>;
  /** Gives back an execution without starting it. */
  release(e: ExecutionDelivery): void;
  /** Makes the run wait for a promise before it ends. */
  track(promise: Promise<void>): void;
}

interface Parts {
  platform: Platform;
  exchanger: Exchanger;
  beats: Beats;
  slots: Slots;
  /** The node that the server has suggested for this worker. */
  home: { name: string };
}

/** The claim loop of one run. */
export class Claims {
  readonly #worker: WorkerSetup;
  readonly #platform: Platform;
  readonly #exchanger: Exchanger;
  readonly #beats: Beats;
  readonly #slots: Slots;
  readonly #home: { name: string };
  readonly #progress = new StallDetector();
  readonly #prefetch: Prefetch;
  /** The latest error, until a claim succeeds. */
  #failure: unknown;

  constructor(worker: WorkerSetup, { platform, exchanger, beats, slots, home }: Parts) {
    this.#worker = worker;
    this.#platform = platform;
    this.#exchanger = exchanger;
    this.#beats = beats;
    this.#slots = slots;
    this.#home = home;
    this.#prefetch = new Prefetch(worker.config.prefetch);
  }

  /** Returns why the worker cannot claim. The loop is stuck if a claim outlasts all its timeouts, as when an interceptor never returns. */
  problem(): string | undefined {
    if (this.#failure instanceof ServerTooOld) {
      return `the worker cannot claim jobs: ${this.#failure.message}`;
    }
    return this.#progress.isStalled() ? "the claim loop is stuck" : undefined;
  }

  /** Claims until `stop` is aborted. A claim whose response is lost keeps its id and its size until it has one. */
  async run(stop: AbortSignal): Promise<void> {
    const waitMs = Math.min(this.#worker.config.waitMs, proxySafeWaitMs);
    let claim: { id: string; n: number; sentAt: number } | undefined;
    for (let failures = 0; ;) {
      this.#progress.expectWithin(Infinity);
      const free = await this.#capacity(stop);
      if (stop.aborted) {
        this.#slots.track(this.#reclaim(claim)); // The grace begins now.
        return;
      }
      claim ??= { id: newKey(), n: free, sentAt: performance.now() };
      this.#progress.expectWithin(waitMs + 6 * tryMs);
      let repeated = failures > 0;
      try {
        let answer: ClaimResponse | undefined;
        if (this.#exchanger.hasCompletions) {
          answer = await this.#exchanger.send(this.#worker.claimRequest(claim.id, !repeated, claim.n), stop, this.#claimContext());
          repeated ||= answer === undefined;
        }
        if (answer === undefined) {
          this.#exchanger.follow(false);
          const context = this.#claimContext().set(retryingKey, this.#sayUnanswered);
          // A long poll would hide that the server has been upgraded.
          const pollMs = this.#failure instanceof ServerTooOld ? 0 : waitMs;
          answer = await this.#worker.claim(claim.id, !repeated, claim.n, pollMs, stop, context);
        }
        this.#exchanger.follow(answer.suggestExchange);
        this.#sayAnswered();
        const grantedAt = Math.min(claim.sentAt + (answer.waited ? durationMs(answer.waited) : 0), performance.now());
        claim = undefined;
        failures = 0;
        const claimed = answer.leases.map((lease) => this.#slots.accept(lease, grantedAt));
        if (answer.heartbeatNow) {
          this.#beats.hurry();
        }
        this.#prefetch.observe(answer.leases);
        await this.#slots.enqueue(this.#releaseLastChances(claimed));
      } catch (error) {
        if (stop.aborted) {
          this.#slots.track(this.#reclaim(claim)); // The grace begins now.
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

  /** Releases the last attempts that would have to wait for a slot, and returns the other executions. */
  #releaseLastChances(claimed: ExecutionDelivery[]): ExecutionDelivery[] {
    const free = this.#worker.config.concurrency - this.#slots.taken();
    const kept: ExecutionDelivery[] = [];
    for (const e of claimed) {
      if (kept.length >= free && e.lease.lastChance) {
        this.#exchanger.follow(false);
        this.#slots.release(e);
      } else {
        kept.push(e);
      }
    }
    return kept;
  }

  #claimContext(): ContextValues {
    return this.#platform.claimContext().set(homeKey, this.#home);
  }

  /** Logs the first failure of an outage, and the first that needs an upgrade of the server. */
  readonly #sayUnanswered = (error: unknown, isFailover = false): void => {
    if (isFailover) {
      return;
    }
    const { logger } = this.#worker.config;
    if (error instanceof ServerTooOld && !(this.#failure instanceof ServerTooOld)) {
      logger.warn("claim failed, retrying until the server is upgraded", { error });
    } else if (this.#failure === undefined) {
      logger.warn("claim failed, retrying until the server responds", { error });
    }
    this.#failure = error;
  };

  #sayAnswered(): void {
    if (this.#failure !== undefined) {
      this.#failure = undefined;
      this.#worker.config.logger.info("claims are succeeding again");
    }
  }

  /** Waits until an execution may be claimed, then briefly for more capacity, and says how many may. */
  async #capacity(stop: AbortSignal): Promise<number> {
    const { concurrency } = this.#worker.config;
    const prefetch = this.#prefetch.limit;
    const free = () => concurrency + prefetch - this.#slots.taken();
    const waitMs = Math.max(free() <= 0 ? gatherMs : 0, this.#exchanger.lingerMs);
    while (free() <= 0 && !stop.aborted) {
      await new Promise<void>((resolve) => this.#slots.onFreed(resolve));
    }
    const isReady = () => free() >= concurrency + prefetch / 2 || stop.aborted;
    if (waitMs > 0 && !isReady()) {
      const ready = new AbortController();
      this.#slots.onFreed(() => isReady() && ready.abort());
      await sleep(waitMs, ready.signal);
    }
    return Math.min(free(), maxExecutions);
  }

  /** Asks for what the claim that the stop interrupted may have been granted, to give it back at once. */
  async #reclaim(claim: { id: string; n: number } | undefined): Promise<void> {
    if (claim === undefined) {
      return;
    }
    try {
      const context = this.#claimContext().set(retryingKey, this.#sayUnanswered);
      const { leases } = await this.#worker.claim(claim.id, false, claim.n, 0, AbortSignal.timeout(reclaimMs), context);
      leases.forEach((lease) => this.#slots.release(this.#slots.accept(lease, performance.now())));
    } catch (error) {
      this.#worker.config.logger.warn("last claim not settled", { error });
    }
  }
}
