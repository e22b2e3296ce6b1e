/** Decides how many executions a worker claims beyond its free slots, so that a slot does not idle while the next claim is in flight. */

/** The weight that the averages keep at each response. */
const decay = 0.75;
/** A worker prefetches the jobs that it ends in this many round trips, within these bounds. The lower one keeps its batches cheap. */
const horizonRoundTrips = 3;
const minHorizonMs = 25;
const maxHorizonMs = 250;
/** A prefetched execution is released after this many round trips, within these bounds. The server allows for a wait of a second. */
const waitRoundTrips = 16;
const shortestWaitMs = 200;
const longestWaitMs = 900;

/** What a worker learns from the response to a claim. */
export interface ClaimSample {
  now: number;
  /** The total time for which the event loop has been busy. */
  busyMs: number;
  /** Is undefined unless the claim found a backlog at its first try. It excludes the time for which the event loop was blocked. */
  roundTripMs: number | undefined;
  /** Whether the response has more leases than the claim had free slots. */
  hasPrefetched: boolean;
}

/** The prefetching of one run. Apart from the limit that the event loop sets, the rule is the same in all SDKs. */
export class Prefetch {
  /** How many executions to hold beyond the concurrency. It is 0 for jobs that are much longer than a round trip. */
  target = 0;
  /** Whether the server has filled the prefetched part of the last claim. Only then is it worth claiming without a free slot. */
  isActive = false;
  readonly #limit: number;
  readonly #concurrency: number;
  #last = { now: 0, busyMs: 0 };
  #endedSinceLast = 0;
  /** Decaying sums over the intervals between responses. */
  #ended = 0;
  #elapsedMs = 0;
  #busyMs = 0;
  #roundTripMs = 0;

  constructor(limit: number, concurrency: number) {
    this.#limit = limit;
    this.#concurrency = concurrency;
  }

  /** How long a prefetched execution may wait for its start. */
  get maxWaitMs(): number {
    return Math.min(Math.max(waitRoundTrips * this.#roundTripMs, shortestWaitMs), longestWaitMs);
  }

  handlerEnded(): void {
    this.#endedSinceLast++;
  }

  observe(sample: ClaimSample): void {
    if (sample.roundTripMs === undefined) {
      this.reset();
    } else {
      this.#ended = decay * this.#ended + this.#endedSinceLast;
      this.#elapsedMs = decay * this.#elapsedMs + (sample.now - this.#last.now);
      this.#busyMs = decay * this.#busyMs + (sample.busyMs - this.#last.busyMs);
      this.#roundTripMs = decay * this.#roundTripMs + (1 - decay) * sample.roundTripMs;
      this.target = this.#computeTarget();
    }
    this.isActive = sample.hasPrefetched;
    this.#last = sample;
    this.#endedSinceLast = 0;
  }

  /** Stops prefetching until new measurements call for it. */
  reset(): void {
    this.#ended = this.#elapsedMs = this.#busyMs = this.#roundTripMs = this.target = 0;
    this.isActive = false;
  }

  #computeTarget(): number {
    const horizonMs = Math.min(Math.max(horizonRoundTrips * this.#roundTripMs, minHorizonMs), maxHorizonMs);
    const needed = (this.#ended / this.#elapsedMs) * horizonMs;
    // Handlers share the event loop, so an execution may wait for the computation of all that are ahead of it, in slots or not.
    const startableInTime = (this.#ended / this.#busyMs) * (this.maxWaitMs / 2) - this.#concurrency;
    const target = Math.floor(Math.min(this.#limit, needed, startableInTime));
    return target > 0 ? target : 0; // It is NaN if nothing was measured.
  }
}
