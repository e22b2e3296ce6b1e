import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import { NonRetryable } from "./attempt-errors.js";
import { brand } from "./brand.js";
import { Delivery } from "./delivery.js";
import type { Journal } from "./durable/journal.js";
import type { Child, OutcomeOf, RunPolicy, SignalWaitOptions, Stored } from "./durable/types.js";
import type { JobOptions } from "./fields.js";
import { ExecutionKind, ExecutionState } from "./gen/carillon/v1/execution_pb.js";
import type { JobSpec, JobSpecSchema } from "./gen/carillon/v1/job_pb.js";
import type { Lease } from "./gen/carillon/v1/worker_service_pb.js";
import { decodeExactJson } from "./json.js";
import { decodeResultKey, deliveryKey } from "./keys.js";
import { AttemptLog } from "./logs.js";
import { resultOf } from "./result.js";

/** What setProgress takes at most, in bytes. */
const maxProgress = 16 << 10;

/** The outcome of one item of a step. A step without `forEach` has one. */
export interface StepItem<Value = unknown, Result = unknown> {
  /** From 0. */
  readonly index: number;
  /** The element that the item ran for. It is undefined without `forEach`. */
  readonly value: Value;
  /** False if the item failed permanently or was cancelled. It then has no result, and may have an error. */
  readonly succeeded: boolean;
  readonly error: string;
  /** Reading it throws `ResultTruncated` or `ResultUnavailable` if the result was not stored whole. */
  readonly resultBytes: Uint8Array;
  /** Returns the result as JSON, or undefined if it is empty. Throws NonRetryable if the item failed, or its result is not JSON. */
  result(): Result;
}

function parseItem<T>(bytes: Uint8Array, name: string): T {
  try {
    return decodeExactJson(bytes) as T;
  } catch (cause) {
    throw new NonRetryable(`${name} cannot be read as JSON: ${(cause as Error).message}`, { cause });
  }
}

type PlainJob = MessageInitShape<typeof JobSpecSchema>;
type ChildOptions = Omit<JobOptions, "id" | "tenant" | "uniqueKey" | "debounceKey" | "sequenceKey">;

/** The part of a `Kind` that starting a child needs. That class is built on this file. */
interface ChildKind<Args, Result> {
  job: (args: Args, options?: JobOptions) => JobSpec;
  /** Is never called. The compiler infers the type of the result from it. */
  result: (carillon: never, id: string) => Promise<Result>;
  /** @internal */
  [decodeResultKey](result: Uint8Array, source: string, wasRead: boolean): Result;
}

/** @internal */
export type ExecutionDelivery = Delivery<Execution, Journal>;

/**
 * One delivery to a handler.
 *
 * `run`, `sleep`, `wait`, `waitAny`, `start`, `gather` and `first` are durable calls. Every attempt runs the handler from the top, and
 * a call whose name is in the execution's journal returns the recorded outcome. Outcomes arrive in the same order in every attempt, so
 * calls may be combined with `Promise.all`, `Promise.race` and `Promise.any`. When every branch has to wait, the waiting calls throw
 * `Suspended`, which ends the attempt and frees its slot.
 */
export class Execution {
  /** The same for all attempts. */
  readonly id: string;
  readonly jobId: string;
  readonly tenant: string;
  readonly queue: string;
  /** From 1; released deliveries do not count. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** Grows from delivery to delivery of one job: hand it to your own store to refuse what a stale holder writes. */
  readonly fencingNumber: bigint;
  /** The instant the execution stands for. */
  readonly nominalTime: Date;
  readonly payload: Uint8Array;
  readonly contentType: string;
  readonly payloadRef: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly priority: number;
  readonly kind: ExecutionKind;
  /** The name of the workflow step, if the execution is one. */
  readonly step: string | undefined;
  /** The index of the item, from 0, if the step has `forEach`. */
  readonly item: number | undefined;
  /** The name of the step's first ancestor that failed, if any. */
  readonly failedStep: string | undefined;
  /** The start of that ancestor's error. `items` has the whole text. */
  readonly stepError: string | undefined;
  /** "cancelled" or "timed-out" in a cleanup step that runs for that reason. */
  readonly runStopped: string | undefined;
  readonly jobVersion: bigint;
  /** What the previous attempt reported last; empty: nothing. */
  readonly progress: Uint8Array;
  /** The attempt's log, which is stored on the server if the worker has `captureLogs`. */
  readonly log: AttemptLog = new AttemptLog();

  /** @internal */ readonly [deliveryKey]: ExecutionDelivery;

  /** Made of what a claim brings; a test of a handler may make one, too. */
  constructor(lease: Lease) {
    this.id = lease.executionId;
    this.jobId = lease.jobId;
    this.tenant = lease.tenant;
    this.queue = lease.queue;
    this.attempt = lease.attempt;
    this.maxAttempts = lease.maxAttempts;
    this.fencingNumber = lease.fencingNumber;
    this.nominalTime = lease.nominalTime ? timestampDate(lease.nominalTime) : new Date(Number.NaN);
    this.payload = lease.payload;
    this.contentType = lease.contentType;
    this.payloadRef = lease.payloadRef;
    this.headers = lease.headers;
    this.priority = lease.priority;
    this.kind = lease.kind;
    const isStep = lease.kind === ExecutionKind.STEP; // Another job may have copied a step's headers.
    const item = isStep ? lease.headers["carillon-item"] : undefined;
    this.step = isStep ? lease.headers["carillon-step"] : undefined;
    this.item = item ? Number(item) : undefined;
    this.failedStep = isStep ? lease.headers["carillon-failed-step"] : undefined;
    this.stepError = isStep ? lease.headers["carillon-error"] : undefined;
    this.runStopped = isStep ? lease.headers["carillon-run-stopped"] : undefined;
    this.jobVersion = lease.jobVersion;
    this.progress = lease.progress;
    this[deliveryKey] = new Delivery<Execution, Journal>(this, lease, this.log);
  }

  /** The payload as text. */
  text(): string {
    return new TextDecoder().decode(this.payload);
  }

  /** The payload as JSON. One that is none fails for good. */
  json<T = unknown>(): T {
    try {
      return JSON.parse(this.text()) as T;
    } catch (cause) {
      throw new NonRetryable(`payload is not JSON: ${(cause as Error).message}`, { cause });
    }
  }

  /** Iterates over the items that an ancestor of this step has started, in order. It fetches a page at a time, until the attempt ends. */
  async *items<Value = unknown, Result = unknown>(step: string | { name: string }): AsyncGenerator<StepItem<Value, Result>, void> {
    let pageToken = "";
    do {
      const page = await this[deliveryKey].listItems(typeof step === "string" ? step : step.name, pageToken);
      for (const item of page.executions) {
        const { step, item: index = 0, state, payload, error } = item;
        const name = `item ${index} of step ${step}`;
        const succeeded = state === ExecutionState.SUCCEEDED;
        const result = () => {
          if (!succeeded) {
            throw new NonRetryable(`${name} has no result: ${error || "it did not succeed"}`);
          }
          return parseItem<Result>(item.result, `the result of ${name}`);
        };
        yield {
          index,
          value: parseItem<Value>(payload, name),
          succeeded,
          error,
          result,
          get resultBytes() {
            return resultOf(item);
          },
        };
      }
      pageToken = page.nextPageToken;
    } while (pageToken);
  }

  /**
   * Calls a function unless its result is recorded, and returns the stored result, which is JSON of at most 256 KiB. A crash before the
   * result is stored repeats the function, so it receives a stable idempotency key, which `once` uses by default. The function must not
   * make or await durable calls.
   *
   * If it fails, `run` throws a copy of its error. If the handler does not catch that, the job is retried. If the handler goes on, the
   * failure is recorded, and every replay throws the same copy.
   */
  run<Result>(name: string, fn: (key: string) => Result): Promise<Stored<Awaited<Result>>>;
  /**
   * With a policy, the step calls a function that fails again, with the same key. When the attempts are used up, or the error is
   * `NonRetryable`, it records the failure and throws `StepFailed`. The signal is aborted at the policy's timeout, and with the handler's.
   */
  run<Result>(name: string, fn: (key: string, signal: AbortSignal) => Result, policy: RunPolicy): Promise<Stored<Awaited<Result>>>;
  run(name: string, fn: (key: string, signal: AbortSignal) => unknown, policy?: RunPolicy): Promise<unknown> {
    return durable(this, (journal) => journal.run(name, fn, policy));
  }

  /** Suspends the handler until a time, or for a number of milliseconds from the first attempt that gets here. */
  sleep(name: string, until: Date | number): Promise<void> {
    return durable(this, (journal) => journal.sleep(name, until));
  }

  /** Suspends the handler until it has a signal. Returns the signal's payload, true if it has none, or undefined at the timeout. */
  wait<Payload = unknown>(signal: string, options: SignalWaitOptions<Payload> = {}): Promise<Payload | undefined> {
    return durable(this, async (journal) => (await journal.waitAny(signal, [signal], options))?.payload);
  }

  /** Is like `wait`, for the first of up to 100 signals. */
  waitAny<Payload = unknown>(
    name: string,
    signals: readonly string[],
    options: SignalWaitOptions<Payload> = {},
  ): Promise<{ name: string; payload: Payload } | undefined> {
    return durable(this, (journal) => journal.waitAny(name, signals, options));
  }

  /** Creates a child job once, which may be a workflow. It is cancelled with this job, or if it loses a race. */
  start<Args, Result>(name: string, kind: ChildKind<Args, Result>, args: NoInfer<Args>, options?: ChildOptions): Promise<Child<Result>>;
  start<Result>(name: string, kind: ChildKind<void, Result>): Promise<Child<Result>>;
  start(name: string, job: PlainJob): Promise<Child>;
  start(name: string, what: ChildKind<never, unknown> | PlainJob, args?: unknown, options?: ChildOptions): Promise<Child> {
    return durable(this, (journal) =>
      "job" in what
        ? journal.start(
            name,
            () => what.job(args as never, options),
            (bytes, wasRead) => what[decodeResultKey](bytes, `child "${name}"`, wasRead),
          )
        : journal.start(name, () => what),
    );
  }

  /** Suspends the handler until all the children have ended, and returns their outcomes in order. A failed child does not throw. */
  gather<Children extends readonly Child[] | []>(children: Children): Promise<{ -readonly [I in keyof Children]: OutcomeOf<Children[I]> }> {
    return durable(this, (journal) => journal.outcomes(children, "gather"));
  }

  /** Suspends the handler until one of up to 100 children has ended, and returns its outcome, or undefined at the timeout. */
  first<C extends Child>(name: string, children: readonly C[], options: { timeoutMs?: number } = {}): Promise<OutcomeOf<C> | undefined> {
    return durable(this, (journal) => journal.first(name, children, options));
  }

  /**
   * How many more attempts follow if this one fails. Suspensions use none, and each new journal entry gives the job a fresh set, so it
   * differs from `maxAttempts - attempt`.
   */
  get attemptsLeft(): number {
    const { lease, uncountedAttempts } = this[deliveryKey];
    return Math.max(0, lease.maxAttempts - (lease.attempt - uncountedAttempts));
  }

  /** Whether a durable call has suspended the attempt. Middleware sees such an attempt return, and the job continues later. */
  get isSuspended(): boolean {
    return this[deliveryKey].isSuspended;
  }

  /**
   * Keeps at most 16 KiB for the next attempt, should there be one. The server has them within about a second; if the worker's
   * handlers have set more than 1 MiB meanwhile they take turns.
   */
  setProgress(progress: Uint8Array | string): void {
    const bytes = typeof progress === "string" ? new TextEncoder().encode(progress) : new Uint8Array(progress);
    if (bytes.length > maxProgress) {
      throw new RangeError(`progress of ${bytes.length} bytes is more than ${maxProgress}`);
    }
    this[deliveryKey].news = bytes;
    this[deliveryKey].hasNews();
  }
}

/** @internal Returns undefined for an object that a test passes in place of an execution. */
export function deliveryOf(execution: Execution): ExecutionDelivery | undefined {
  return execution[deliveryKey];
}

/** @internal Returns the logger of the worker that runs an execution. */
export function loggerOf(execution: Execution): Pick<Console, "warn"> {
  return deliveryOf(execution)?.logger ?? console;
}

function durable<T>(execution: Execution, call: (journal: Journal) => Promise<unknown>): Promise<T> {
  const journal = execution[deliveryKey].openJournal();
  if (journal === undefined) {
    return Promise.reject(new TypeError("a durable call needs an attempt that a worker is running; in a test, use the server of /testing"));
  }
  return journal.calls.begin(() => call(journal)) as Promise<T>;
}

brand({ Execution });
