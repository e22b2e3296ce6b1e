/** The errors by which a handler chooses the outcome of its attempt, and those that interrupt it. */
import { brand } from "./brand.js";

/** Thrown by a handler: no further attempt can help, the execution becomes a dead letter at once. */
export class NonRetryable extends Error {
  override readonly name = "NonRetryable";
}

/** Thrown by a handler: it failed, and the next attempt comes after so many milliseconds, at most 7 days. */
export class RetryAfter extends Error {
  override readonly name = "RetryAfter";
  readonly delayMs: number;

  constructor(delayMs: number, message: string, options?: ErrorOptions) {
    super(message, options);
    this.delayMs = delayMs;
  }
}

/**
 * Thrown by a handler: nothing failed, but it is not the time yet. The next attempt comes at a time, or after so many
 * milliseconds by the server's clock. It never makes a dead letter. A time in the past is at once.
 */
export class Snooze extends Error {
  override readonly name = "Snooze";
  readonly until: Date | number;

  constructor(until: Date | number) {
    super("snoozed");
    this.until = until;
  }
}

/** Thrown by a handler: the execution is given back as if it had not been claimed, the attempt is not counted. */
export class Release extends Error {
  override readonly name = "Release";
}

/** Why a handler's signal was aborted: it is the signal's `reason`. */
export class Interrupted extends Error {
  override readonly name = "Interrupted";
  /**
   * `lost`: the server has given the execution to another, or it has ended. `cancelled`: somebody cancelled it. `shutdown`:
   * the worker stops and its grace is over; an error thrown now gives the execution back uncounted.
   */
  readonly why: "lost" | "cancelled" | "shutdown";

  constructor(why: "lost" | "cancelled" | "shutdown") {
    super({ lost: "lease is lost", cancelled: "execution is cancelled", shutdown: "worker stops" }[why]);
    this.why = why;
  }
}

/** The signal's reason when the attempt has reached its time limit. Its `why` is `lost`. */
export class TimedOut extends Interrupted {
  constructor() {
    super("lost");
    this.message = "attempt timed out";
  }
}

brand({ NonRetryable, RetryAfter, Snooze, Release, Interrupted, TimedOut });
