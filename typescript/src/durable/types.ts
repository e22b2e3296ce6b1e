/** The public types and errors of durable steps. The calls are methods of `Execution`. */
import { NonRetryable } from "../attempt-errors.js";
import { brand } from "../brand.js";
import { awaitedKey } from "../keys.js";

type Omitted = undefined | symbol | ((...args: never[]) => unknown);
type Refused = bigint | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | Promise<unknown>;
type Json = string | number | boolean | null | readonly Json[] | { [key: string]: Json | undefined };
type StoredElement<T> = T extends Omitted | void ? null : Stored<T>;

/** The type of a value after it has passed through JSON: a Date is a string, methods are gone, and what cannot be encoded is `never`. */
export type Stored<T> =
  unknown extends T ? T
  : T extends Json | void ? T
  : T extends { toJSON(): infer Form } ? Stored<Form>
  : T extends Omitted ? undefined
  : T extends Refused ? never
  : T extends ArrayBufferView ? Record<string, number>
  : T extends readonly unknown[] ? { [I in keyof T]: StoredElement<T[I]> }
  : { [K in keyof T as K extends symbol ? never : unknown extends T[K] ? K : T[K] extends Omitted ? never : K]: Stored<T[K]> };

/** Options of `Execution.wait` and `waitAny`. */
export interface SignalWaitOptions<Payload> {
  /** Counts from the first attempt that reaches the wait. Default: no limit. */
  timeoutMs?: number;
  /** Checks the decoded payload, and gives it a type. If it throws, the attempt fails. */
  parse?: (value: unknown) => Payload;
}

/** The third argument of `Execution.run`. With it, the step retries its function itself, and its final failure is recorded. */
export interface RunPolicy {
  /** How many calls may fail, 1 to 1,000,000. Default: 3. */
  maxAttempts?: number;
  /** The delay after the first failure, at most 7 days. It doubles with each further failure. Default: 1 s. */
  initialBackoffMs?: number;
  /** The longest delay, at most 7 days. Default: 1 hour, or `initialBackoffMs` if that is longer. */
  maxBackoffMs?: number;
  /** The time limit for one call, 1 ms to 30 days. The call then counts as failed, and its signal is aborted. Default: no limit. */
  timeoutMs?: number;
}

/** A job that a handler has started. */
export interface Child<Result = unknown> {
  /** Its name in the parent's journal. */
  readonly name: string;
  readonly jobId: string;
  /** Suspends the handler until the child has ended, and returns its result. Throws {@link ChildFailed}. */
  result(): Promise<Result>;
}

/** How a child has ended. */
export interface ChildOutcome<Result = unknown> {
  readonly name: string;
  readonly jobId: string;
  /** False if the child failed permanently or was cancelled. */
  readonly succeeded: boolean;
  readonly cancelled: boolean;
  readonly error: string;
  /** Returns the decoded result. Throws {@link ChildFailed}. */
  result(): Result;
  /** Is like `result`, for a child whose result is not JSON. */
  bytes(): Uint8Array;
}

export type OutcomeOf<C> = C extends Child<infer Result> ? ChildOutcome<Result> : never;

/** Thrown instead of a child's result. If the handler does not catch it, the parent becomes a dead letter without a retry. */
export class ChildFailed extends Error {
  override readonly name = "ChildFailed";

  constructor(readonly child: ChildOutcome) {
    const message = `child "${child.name}" ${child.cancelled ? "was cancelled" : "failed"}${child.error && `: ${child.error}`}`;
    super(message, { cause: new NonRetryable(message) });
  }
}

/**
 * Thrown by a step whose policy allows no further call. Every replay throws the same, so it is safe to compensate in a `catch`. If the
 * handler does not catch it, the job becomes a dead letter without a retry.
 */
export class StepFailed extends Error {
  override readonly name = "StepFailed";
  /** The step's name. */
  readonly step: string;
  /** The message of the function's last error. */
  readonly error: string;
  /** The name of that error or of its class, such as "TypeError". */
  readonly errorType: string;
  /** How many calls have failed. */
  readonly attempts: number;
  /** Whether the last call exceeded the policy's timeout. */
  readonly timedOut: boolean;

  constructor(failure: { step: string; error: string; errorType: string; attempts: number; timedOut: boolean }) {
    const { step, error, attempts } = failure;
    const message = `step "${step}" failed after ${attempts} ${attempts === 1 ? "attempt" : "attempts"}${error && `: ${error}`}`;
    super(message, { cause: new NonRetryable(message) });
    this.step = step;
    this.error = error;
    this.errorType = failure.errorType;
    this.attempts = attempts;
    this.timedOut = failure.timedOut;
  }
}

/**
 * Thrown when a job with `cleanupTimeout` is cancelled. The functions that are running finish first. Then every durable call that is
 * waiting, or that would begin new work, throws it. This happens once, and at the same calls in every replay. Later calls work as usual,
 * also under the same names, so the handler can clean up. However it ends, the execution ends as cancelled.
 *
 * Once the handler has received the failure of a step or a child, its further steps may be compensations, so they never throw it.
 */
export class Cancelled extends Error {
  override readonly name = "Cancelled";

  constructor(step?: string) {
    const message = `the execution was cancelled${step ? ` at durable step "${step}"` : ""}`;
    super(message, { cause: new NonRetryable(message) });
  }
}

/** Thrown by a durable call to end an attempt that has to wait. It is not a failure, and the job waits even if the handler catches it. */
export class Suspended extends Error {
  override readonly name = "Suspended";
  /** @internal The journal entries to wait for. Without any, the job resumes at once. */
  [awaitedKey] = { awaits: [] as string[], awaitsAll: false, receivedOrder: 0 };
}

brand({ Cancelled, ChildFailed, StepFailed, Suspended });
