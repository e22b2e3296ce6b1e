import { NonRetryable } from "../attempt-errors.js";
import type { Delivery } from "../delivery.js";
import { awaitedKey } from "../keys.js";
import { warnOfUsage } from "../usage.js";
import type { DurableRuntime, RunningStep } from "./store.js";
import { Suspended } from "./types.js";

/** A handler that makes this many calls after its attempt has ended is catching their errors in an endless loop. */
const maxRefusedCalls = 10_000;

export type Awaits = Suspended[typeof awaitedKey];

/** The promise of a durable call. `await` calls the `then` of a subclass, which shows whether a branch is waiting for it. */
class Call<T> extends Promise<T> {
  static override readonly [Symbol.species] = Promise;
  onAwaited: (() => void) | undefined;
  wasAwaited = false;

  override then<A = T, B = never>(
    fulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    rejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.wasAwaited = true;
    this.onAwaited?.();
    return super.then(fulfilled, rejected);
  }
}

/** The errors that have rejected a branch which nothing was awaiting, as far as the platform reports that. */
export const unhandledErrors = new WeakSet<object>();

/** Admits an attempt's durable calls, and keeps the suspension or failure that ends it. */
export class Calls {
  /** Ends the attempt, whatever the handler does with it. */
  halted: Error | undefined;
  /** Is called when a branch begins to await a call. */
  onAwait: () => void = () => {};
  /** Is called when the attempt is interrupted, halted or closed. */
  onEnding: () => void = () => {};
  readonly #delivery: Delivery;
  readonly #runtime: DurableRuntime | undefined;
  /** The calls and the work in progress. These promises never reject. */
  readonly #unfinished = new Set<Promise<unknown>>();
  readonly #awaited = new Set<Promise<unknown>>();
  readonly #running = new Set<RunningStep>();
  /** The calls that have thrown, by their errors. */
  readonly #rejected = new Map<unknown, Call<unknown>>();
  /** What calls throw after the handler has ended. */
  #closed: Suspended | undefined;
  /** Whether the branches have had the time to react to a suspension. */
  #hasUnwound = false;
  #refused = 0;

  constructor(delivery: Delivery, runtime: DurableRuntime | undefined) {
    this.#delivery = delivery;
    this.#runtime = runtime;
    delivery.control.signal.addEventListener("abort", () => this.onEnding());
  }

  /** Makes a durable call. Its promise counts as handled, because the handler may end without awaiting it. */
  begin<T>(body: () => Promise<T>): Promise<T> {
    if (this.ending && ++this.#refused > maxRefusedCalls) {
      this.#delivery.abandonHandler(this.ending);
      return new Promise(() => {});
    }
    const outer = this.#runtime && this.currentStep();
    const result = this.unobserved(() => this.#admit(outer, body));
    const call = new Call<T>((resolve, reject) => void result.then(resolve, reject));
    const forget = () => {
      call.onAwaited = undefined;
      this.#awaited.delete(call);
    };
    this.track(
      call.then(forget, (error) => {
        forget();
        this.#rejected.set(error, call);
        this.#delivery.scope?.tolerate(error);
      }),
    );
    call.wasAwaited = false;
    call.onAwaited = () => {
      this.#awaited.add(call);
      this.onAwait();
    };
    return call;
  }

  async #admit<T>(outer: RunningStep | undefined, body: () => Promise<T>): Promise<T> {
    if (this.#closed) {
      if (this.#hasUnwound) {
        this.warn("a branch made a durable call after the attempt was suspended; put the I/O that precedes that call in execution.run");
      }
      throw this.#closed;
    }
    this.throwIfHalted();
    if (outer) {
      throw this.refuse(`the function of durable step "${outer.name}" makes a durable call; move that call out of the function`);
    }
    return body();
  }

  /** Makes the attempt last until a promise, which must not reject, is fulfilled. */
  track(work: Promise<unknown>): void {
    this.#unfinished.add(work);
    void work.then(() => this.#unfinished.delete(work));
  }

  /** Whether any branch is waiting for a durable call. If none is, the handler is busy with something else. */
  get isAwaited(): boolean {
    return this.#awaited.size > 0;
  }

  /** Reports whether a call's error has stopped in a promise that the handler has not awaited. */
  isUnnoticed(error: unknown): boolean {
    return this.#rejected.get(error)?.wasAwaited === false || unhandledErrors.has(error as object);
  }

  /** Reports whether no code can have seen a call's error. Unlike an unhandled rejection, that is certain. Primitives have no identity. */
  isUnread(error: unknown): boolean {
    return Object(error) === error && this.#rejected.get(error)?.wasAwaited === false;
  }

  get hasUnnoticedError(): boolean {
    return [...this.#rejected.keys()].some((error) => this.isUnnoticed(error));
  }

  /** Runs the library's own code, so that its timers and requests are not taken for the handler's. */
  unobserved<T>(fn: () => T): T {
    return this.#runtime ? this.#runtime.runAs(undefined, fn) : fn();
  }

  /** Calls a function when the handler has run as far as it can without I/O. */
  defer(fn: () => void): void {
    this.unobserved(() => (this.#runtime ? this.#runtime.defer(fn) : void setTimeout(fn)));
  }

  async runFunction(step: RunningStep, fn: () => unknown): Promise<unknown> {
    this.#running.add(step);
    try {
      return await (this.#runtime ? this.#runtime.runAs(step, fn) : fn());
    } finally {
      this.#running.delete(step);
    }
  }

  /** Returns the step whose function has called, if any. Throws if the platform cannot tell. */
  currentStep(): RunningStep | undefined {
    if (!this.#runtime && this.#running.size > 0) {
      throw this.refuse("once: pass the key that the durable step's function receives, or give the worker a client from connect of /node");
    }
    const step = this.#runtime?.currentStep();
    return step && this.#running.has(step) ? step : undefined;
  }

  warn(problem: string): void {
    warnOfUsage(this.#delivery.logger, `handler "${this.#delivery.logFields.task}": ${problem}`);
  }

  suspend(awaited: Awaits, at: string): void {
    this.halt(Object.assign(new Suspended(`the job is suspended at "${at}"`), { [awaitedKey]: awaited }));
    this.defer(() => (this.#hasUnwound = !this.#delivery.forcesReplay));
  }

  /** Decides the attempt's outcome, and returns the error to throw. The first failure takes precedence, even over a suspension. */
  halt(error: Error): Error {
    if (this.halted === undefined || this.halted instanceof Suspended) {
      this.halted = error;
    }
    this.onEnding();
    return this.halted;
  }

  /** Halts with a failure that no retry can avoid. */
  refuse(message: string, cause?: unknown): Error {
    return this.halt(new NonRetryable(message, { cause }));
  }

  throwIfHalted(): void {
    const { signal } = this.#delivery.control;
    if (this.halted || signal.aborted) {
      throw this.halted ?? this.halt(signal.reason as Error);
    }
  }

  /** Why the handler receives no more outcomes, if that is so. */
  get ending(): Error | undefined {
    return this.halted ?? this.#closed;
  }

  get isSuspended(): boolean {
    return this.halted instanceof Suspended;
  }

  /** Admits no more calls, and waits for the functions and writes that the handler has left in progress. */
  async close(): Promise<void> {
    this.#closed = new Suspended("the attempt has ended");
    this.onEnding();
    while (this.#unfinished.size > 0) {
      await Promise.all(this.#unfinished);
    }
  }
}
