/** The public types and errors of durable steps. The calls are methods of `Execution`. */
import { brand } from "../brand.js";
import { NonRetryable } from "../execution.js";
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

/** Thrown by a durable call to end an attempt that has to wait. It is not a failure, and the job waits even if the handler catches it. */
export class Suspended extends Error {
  override readonly name = "Suspended";
  /** @internal The journal entries to wait for. */ [awaitedKey] = { awaits: [] as string[], awaitsAll: false };
}

brand({ ChildFailed, Suspended });
