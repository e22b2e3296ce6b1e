import type { Request } from "./request.js";
import { Cancelled } from "./types.js";

/**
 * Decides which durable calls throw the cancellation of an attempt: those that are waiting when its turn comes, or else the next one.
 *
 * A promise cannot be withdrawn, so the loser of a race is still waiting, and its error is discarded. If only such calls may have thrown,
 * and the handler does not react before it receives the outcome of a running step, the next call throws too.
 */
export class Cancellation {
  #state: "unreleased" | "maybe discarded" | "deferred" | "thrown" = "unreleased";

  get isReleased(): boolean {
    return this.#state !== "unreleased";
  }

  /** Returns the requests that throw it now. The others are steps in progress, which are not retried if they fail. */
  release(order: number, requests: Request[]): Request[] {
    const waiting = requests.filter((request) => request.isWait || request.isWithheld || request.wasDelayedAt(order));
    requests.forEach((request) => (request.isCancelled = true));
    if (waiting.length === 0) {
      this.#state = "deferred";
    } else {
      const mayBeDiscarded = waiting.length < requests.length && waiting.every((request) => request.wasOvertaken);
      this.#state = mayBeDiscarded ? "maybe discarded" : "thrown";
    }
    return waiting;
  }

  /** The handler receives the outcome of a request that was in progress at the cancellation. */
  noteOutcome(isThrown: boolean): void {
    if (isThrown) {
      this.#state = "thrown";
    } else if (this.#state === "maybe discarded") {
      this.#state = "deferred";
    }
  }

  /** The handler begins to await a call. */
  noteReaction(): void {
    if (this.#state === "maybe discarded") {
      this.#state = "thrown";
    }
  }

  /** The handler awaits a call that has thrown the cancellation, so that was not discarded. */
  noteReceived(): void {
    this.#state = "thrown";
  }

  throwIfDeferred(): void {
    if (this.#state === "deferred") {
      this.#state = "thrown";
      throw new Cancelled();
    }
  }
}
