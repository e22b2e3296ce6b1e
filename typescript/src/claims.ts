import { durationMs } from "@bufbuild/protobuf/wkt";
import type { ContextValues } from "@connectrpc/connect";
import type { Beats } from "./beats.js";
import { isFinal, ServerTooOld } from "./errors.js";
import type { Exchanger } from "./exchange.js";
import type { ExecutionDelivery } from "./execution.js";
import type { ClaimResponse, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import type { Platform, PrefetchTerms } from "./platform.js";
import type { Prefetch } from "./prefetch.js";
import { newKey, retryingKey, tryMs } from "./retry.js";
import { homeKey } from "./spread.js";
import { StallDetector } from "./stall.js";
import { backoff, durationFromMs, proxySafeWaitMs, sleep } from "./time.js";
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
  prefetch: Prefetch;
  /** The node that the server has suggested for this worker. */
  home: { name: string };
}

/** A claim that has no response yet. Every try asks for the same. */
interface Claim extends PrefetchTerms {
  readonly id: string;
  /** How many executions it asks for, including those for its free slots. */
  readonly size: number;
  /** When it was first sent. */
  readonly sentAt: number;
  tries: number;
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

  constructor(worker: WorkerSetup, { platform, exchanger, beats, slots, prefetch, home }: Parts) {
    this.#worker = worker;
    this.#platform = platform;
    this.#exchanger = exchanger;
    this.#beats = beats;
    this.#slots = slots;
    this.#home = home;
    this.#prefetch = prefetch;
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
    let claim: Claim | undefined;
    for (let failures = 0; ;) {
      this.#progress.expectWithin(Infinity);
      claim ??= await this.#nextClaim(stop);
      if (stop.aborted) {
        this.#slots.track(this.#reclaim(claim)); // The grace begins now.
        return;
      }
      this.#progress.expectWithin(waitMs + 6 * tryMs);
      try {
        const response = await this.#send(claim, waitMs, stop);
        this.#sayAnswered();
        const sent: Claim = claim;
        claim = undefined;
        failures = 0;
        const starting = this.#slots.enqueue(this.#receive(sent, response));
        // Synchronous handlers run one at a time, so claiming for each slot that they free would only make more jobs wait.
        if (!this.#prefetch.isActive) {
          await starting;
        }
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

  /** Returns a new claim when one is due, or when `stop` is aborted. */
  async #nextClaim(stop: AbortSignal): Promise<Claim> {
    do {
      await this.#awaitCapacity(stop);
    } while (!this.#mayClaim() && !stop.aborted); // A release may have just lowered the target.
    const size = Math.min(this.#capacity(), maxExecutions);
    const slots = Math.max(0, this.#worker.config.concurrency - this.#slots.taken());
    return { id: newKey(), size, slots, maxWaitMs: this.#prefetch.maxWaitMs, sentAt: performance.now(), tries: 0 };
  }

  /** Sends a claim in an exchange if completions are held, and alone if there are none or the exchange fails. */
  async #send(claim: Claim, waitMs: number, stop: AbortSignal): Promise<ClaimResponse> {
    if (this.#exchanger.hasCompletions) {
      const response = await this.#exchanger.send(this.#nextTry(claim), stop, this.#claimContext(claim));
      if (response !== undefined) {
        return response;
      }
    }
    const prefetches = claim.size > claim.slots;
    if (!prefetches || claim.tries > 0) {
      this.#exchanger.follow(false);
    }
    // A long poll would hide that the server has been upgraded.
    return this.#sendAlone(claim, prefetches || this.#failure instanceof ServerTooOld ? 0 : waitMs, stop);
  }

  /** Repeats the claim under its id until it has a response, for a while. */
  #sendAlone(claim: Claim, waitMs: number, signal: AbortSignal): Promise<ClaimResponse> {
    const request = { ...this.#nextTry(claim), wait: durationFromMs(waitMs) };
    const contextValues = this.#claimContext(claim).set(retryingKey, (error, isFailover) => {
      claim.tries++;
      this.#sayUnanswered(error, isFailover);
    });
    return this.#worker.carillon.workers.claim(request, { signal, timeoutMs: waitMs + 3 * tryMs, contextValues });
  }

  /** Counts a try of a claim, and returns its request. */
  #nextTry(claim: Claim) {
    const { name: worker, queues, weights, leaseMs, claimBytes: maxBytes } = this.#worker.config;
    const lease = leaseMs === undefined ? undefined : durationFromMs(leaseMs);
    const { id: claimId, size: maxExecutions, slots } = claim;
    const firstTry = claim.tries++ === 0;
    return { worker, queues, weights, claimId, firstTry, maxExecutions, prefetch: maxExecutions - slots, maxBytes, lease };
  }

  #claimContext({ slots, maxWaitMs }: Claim): ContextValues {
    return this.#platform.claimContext({ slots, maxWaitMs }).set(homeKey, this.#home);
  }

  /** Takes charge of the leases in a response, and learns from it. */
  #receive(claim: Claim, { leases, waited, suggestExchange, heartbeatNow }: ClaimResponse): ExecutionDelivery[] {
    const now = performance.now();
    const grantedAt = Math.min(claim.sentAt + (waited ? durationMs(waited) : 0), now);
    const claimed = leases.map((lease) => this.#slots.accept(lease, grantedAt));
    const ageMs = claimed[0]?.guard.ageMs ?? 0;
    const receivedAt = performance.now() - ageMs;
    const prefetched = claimed.slice(claim.slots);
    prefetched.forEach((e) => e.markPrefetched(receivedAt + claim.maxWaitMs));
    this.#exchanger.follow(suggestExchange);
    if (heartbeatNow) {
      this.#beats.hurry();
    }
    const roundTripMs = suggestExchange && !waited && claim.tries === 1 ? receivedAt - claim.sentAt : undefined;
    this.#prefetch.observe({ now, busyMs: this.#platform.busyMs(), roundTripMs, hasPrefetched: prefetched.length > 0 });
    return claimed;
  }

  /** Logs the first failure of an outage, and the first that needs an upgrade of the server. */
  readonly #sayUnanswered = (error: unknown, isFailover = false): void => {
    if (isFailover) {
      return;
    }
    const { logger } = this.#worker.config;
    if (error instanceof ServerTooOld && !(this.#failure instanceof ServerTooOld)) {
      logger.warn(`claim failed, retrying until the server is upgraded: ${error.message}`);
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

  /** Returns how many more executions the worker may hold. */
  #capacity(): number {
    return this.#worker.config.concurrency + this.#prefetch.target - this.#slots.taken();
  }

  /** A worker that is prefetching claims when half of its target is used up. Any other needs a free slot. */
  #mayClaim(): boolean {
    const { isActive, target } = this.#prefetch;
    return this.#capacity() >= (isActive ? Math.max(1, target / 2) : target + 1);
  }

  /** Waits until a claim is due. Without prefetching, the first free slot briefly waits for the others. */
  async #awaitCapacity(stop: AbortSignal): Promise<void> {
    const lingerMs = Math.max(this.#mayClaim() ? 0 : gatherMs, this.#exchanger.lingerMs);
    if (!this.#mayClaim() && !stop.aborted) {
      await new Promise<void>((resolve) => this.#slots.onFreed(() => (this.#mayClaim() || stop.aborted) && resolve()));
    }
    const isReady = () => this.#prefetch.isActive || this.#slots.taken() === 0 || stop.aborted;
    if (lingerMs > 0 && !isReady()) {
      const ready = new AbortController();
      this.#slots.onFreed(() => isReady() && ready.abort());
      await sleep(lingerMs, ready.signal);
    }
  }

  /** Asks for what the claim that the stop interrupted may have been granted, to give it back at once. */
  async #reclaim(claim: Claim | undefined): Promise<void> {
    if (!claim?.tries) {
      return;
    }
    try {
      const { leases } = await this.#sendAlone(claim, 0, AbortSignal.timeout(reclaimMs));
      leases.forEach((lease) => this.#slots.release(this.#slots.accept(lease, performance.now())));
    } catch (error) {
      this.#worker.config.logger.warn("last claim not settled", { error });
    }
  }
}
