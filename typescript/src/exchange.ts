import type { ContextValues } from "@connectrpc/connect";
import type { Carillon } from "./client.js";
import { CarillonError, mayRepeat } from "./errors.js";
import type { ExecutionState } from "./gen/carillon/v1/execution_pb.js";
import type { ClaimResponse, CompleteItem, CompleteResult } from "./gen/carillon/v1/worker_service_pb.js";
import { sizeOfLines } from "./logs.js";
import { retryingKey, tryMs } from "./retry.js";

/** A completion waits for the next claim for this many round trips, within these bounds. A claim may be in flight when it arrives. */
const holdRoundTrips = 4;
const minHoldMs = 50;
const maxHoldMs = 250;
/** The longest that free slots wait for the others before an exchange. */
const maxLingerMs = 20;
/** Keeps exchanges well within the limits of the server and of common proxies. */
const maxBytes = 256 << 10;
/** What an item is assumed to take beside its result or error. This also keeps an exchange below 1,000 items. */
const itemBytes = 600;
/** A worker uses separate calls for this long after an exchange has failed, or has been refused. */
const failurePauseMs = 1000;
const refusalPauseMs = 60_000;

/** An attempt's outcome on its way to the server. */
export interface Completion {
  item: CompleteItem;
  /** Receives the error, or else the new state of the execution. */
  settled: (result: CarillonError | ExecutionState | undefined) => void;
}

/** Gives each completion its result. */
export function settleAll(batch: Completion[], results: CompleteResult[]): void {
  batch.forEach(({ settled }, i) => {
    const result = results[i]?.result;
    settled(result?.case === "error" ? CarillonError.fromItem(result.value) : result?.value);
  });
}

/** Estimates the size of an item in a request. */
export function sizeOf({ outcome, logs }: CompleteItem): number {
  const resultBytes = outcome.case === "succeeded" ? outcome.value.result.length : 0;
  const failed = outcome.case === "failed" ? outcome.value : undefined;
  const errorBytes = failed ? failed.error.length + failed.errorType.length + failed.errorLocation.length : 0;
  return itemBytes + resultBytes + errorBytes + sizeOfLines(logs);
}

/**
 * Sends a busy worker's completions together with its next claim. It is active while the server suggests it. An exchange is tried
 * once. If it fails in any way, its parts are repeated as Complete and as Claim.
 */
export class Exchanger {
  readonly #carillon: Carillon;
  readonly #sendAlone: (completion: Completion) => void;
  #active = false;
  #held: Completion[] = [];
  #bytes = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #roundTripMs = 0;
  #pausedUntil = 0;

  constructor(carillon: Carillon, sendAlone: (completion: Completion) => void) {
    this.#carillon = carillon;
    this.#sendAlone = sendAlone;
  }

  /** How long free slots should wait for the others. A handler that ends within a round trip would need an exchange of its own. */
  get lingerMs(): number {
    return Math.min(this.#roundTripMs, maxLingerMs);
  }

  get hasCompletions(): boolean {
    return this.#held.length > 0;
  }

  /** Starts or stops keeping completions for the next claim. */
  follow(suggested: boolean): void {
    this.#active = suggested && performance.now() >= this.#pausedUntil;
    if (!this.#active) {
      this.#roundTripMs = 0;
      this.#take().forEach(this.#sendAlone);
    }
  }

  /** Keeps a completion for the next claim if it can, and otherwise sends it alone. */
  add(completion: Completion): void {
    const bytes = this.#bytes + sizeOf(completion.item);
    if (!this.#active || bytes > maxBytes) {
      this.#sendAlone(completion);
      return;
    }
    this.#bytes = bytes;
    if (this.#held.push(completion) === 1) {
      const holdMs = Math.min(Math.max(holdRoundTrips * this.#roundTripMs, minHoldMs), maxHoldMs);
      this.#timer = setTimeout(() => this.#take().forEach(this.#sendAlone), holdMs);
    }
  }

  /** Sends the completions with a claim. If there is no response, the caller must repeat the claim. */
  async send(
    claim: Parameters<Carillon["workers"]["claim"]>[0],
    signal: AbortSignal,
    context: ContextValues,
  ): Promise<ClaimResponse | undefined> {
    const batch = this.#take();
    const began = performance.now();
    const contextValues = context.set(retryingKey, (failed) => {
      throw failed;
    });
    try {
      const request = { items: batch.map(({ item }) => item), claim };
      const response = await this.#carillon.exchanges.exchange(request, { signal, timeoutMs: tryMs, contextValues });
      this.#roundTripMs = performance.now() - began;
      settleAll(batch.splice(0, response.results.length), response.results);
      return response.claim;
    } catch (error) {
      this.#pausedUntil = performance.now() + (mayRepeat(CarillonError.from(error), true) ? failurePauseMs : refusalPauseMs);
      return undefined;
    } finally {
      batch.forEach(this.#sendAlone);
    }
  }

  #take(): Completion[] {
    clearTimeout(this.#timer);
    this.#bytes = 0;
    return this.#held.splice(0);
  }
}
