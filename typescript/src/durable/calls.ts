import type { Delivery } from "../delivery.js";
import { NonRetryable } from "../execution.js";
import { awaitedKey } from "../keys.js";
import { warnOfUsage } from "../usage.js";
import { Suspended } from "./types.js";

const maxAwaits = 1000;

/** One call of the function of `Execution.run`. */
export interface RunningStep {
  name: string;
  key: string;
}

/** What durable steps need from Node.js. */
export interface DurableRuntime {
  /** Tracks the step that the calling code belongs to. */
  steps: { run<T>(step: RunningStep, fn: () => T): T; getStore(): RunningStep | undefined };
  /** Keeps a Suspended that rejects a promise of the handler's own from ending the process. */
  tolerateSuspensions(): void;
}

/**
 * Tracks an attempt's durable calls, and decides when it suspends. A call that has to wait is parked, and all parked calls throw
 * together once no other is in progress. Concurrent branches therefore get as far as they can, and all their waits are registered.
 */
export class Calls {
  /** The suspension or failure that ends the attempt, whatever the handler does with it. */
  halted: Error | undefined;
  readonly #delivery: Delivery;
  readonly #runtime: DurableRuntime | undefined;
  /** Includes the parked calls. These promises never reject. */
  readonly #unfinished = new Set<Promise<void>>();
  readonly #parked: { names: string[]; cause: "wait" | "child" | "gather"; reject: (error: Error) => void }[] = [];
  readonly #running = new Set<RunningStep>();
  /** The callbacks that were passed to the calls' `then`. */
  readonly #callbacks = new WeakSet<object>();
  /** What calls throw after the handler has ended. */
  #closed: Suspended | undefined;
  #idleTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(delivery: Delivery, runtime: DurableRuntime | undefined) {
    this.#delivery = delivery;
    this.#runtime = runtime;
    const { signal } = delivery.control;
    signal.addEventListener("abort", () => this.#parked.length > 0 && this.halt(signal.reason as Error));
  }

  /** Makes a durable call. Its promise counts as handled, because a handler that is suspended by another call never awaits it. */
  begin<T>(body: () => Promise<T>): Promise<T> {
    const call = this.#admit(body);
    const finish = () => {
      this.#unfinished.delete(finished);
      this.#suspendWhenIdle();
    };
    const finished: Promise<void> = call.then(finish, finish);
    this.#unfinished.add(finished);
    return this.#refuseRaces(call);
  }

  async #admit<T>(body: () => Promise<T>): Promise<T> {
    if (this.#closed) {
      this.#runtime?.tolerateSuspensions();
      throw this.#closed;
    }
    this.throwIfHalted();
    const outer = this.#runtime && this.currentStep();
    if (outer) {
      throw this.refuse(`the function of durable step "${outer.name}" makes a durable call; move that call out of the function`);
    }
    return body();
  }

  /**
   * A race has no recorded winner, so a later attempt could take the other branch as well. Promise.race and Promise.any pass the same
   * anonymous built-in function to each promise's `then`, which Promise.all and Promise.allSettled do not.
   */
  #refuseRaces<T>(call: Promise<T>): Promise<T> {
    const then = call.then.bind(call);
    call.then = (fulfilled, rejected) => {
      if (fulfilled?.name === "") {
        if (this.#callbacks.has(fulfilled) && String(fulfilled).includes("[native code]")) {
          this.refuse("Promise.race and Promise.any do not record which durable call won; use timeoutMs, waitAny or first");
        }
        this.#callbacks.add(fulfilled);
      }
      return then(fulfilled, rejected);
    };
    return call;
  }

  async runFunction(step: RunningStep, fn: (key: string) => unknown): Promise<unknown> {
    this.throwIfHalted();
    this.#running.add(step);
    this.#suspendWhenIdle();
    try {
      return await (this.#runtime ? this.#runtime.steps.run(step, () => fn(step.key)) : fn(step.key));
    } finally {
      this.#running.delete(step);
    }
  }

  /** Returns the step whose function has called, if any. Throws if the platform cannot tell. */
  currentStep(): RunningStep | undefined {
    if (!this.#runtime && this.#running.size > 0) {
      throw this.refuse("once: pass the key that the durable step's function receives, or give the worker a client from connect of /node");
    }
    const step = this.#runtime?.steps.getStore();
    return step && this.#running.has(step) ? step : undefined;
  }

  /** Makes the attempt wait for some entries. The promise rejects when the attempt suspends or ends. */
  park(names: string[], cause: "wait" | "child" | "gather"): Promise<never> {
    return new Promise((_, reject) => {
      // Sleeps and waits come first, so that maxAwaits drops children rather than deadlines.
      this.#parked[cause === "wait" ? "unshift" : "push"]({ names, cause, reject });
      const { signal } = this.#delivery.control;
      if (this.halted || signal.aborted) {
        this.halt(this.halted ?? (signal.reason as Error));
      } else if (this.#closed) {
        this.#rejectParked(this.#closed);
      }
      this.#suspendWhenIdle();
    });
  }

  /** The timer lets a branch whose call has just finished begin its next one. */
  #suspendWhenIdle(): void {
    // Without a runtime, a parked call may be inside a running function, which would never end.
    const isIdle = () => this.#parked.length > 0 && this.#unfinished.size <= this.#parked.length + (this.#runtime ? 0 : this.#running.size);
    clearTimeout(this.#idleTimer);
    if (isIdle()) {
      this.#idleTimer = setTimeout(() => isIdle() && this.#suspendParked());
    }
  }

  #suspendParked(): void {
    const awaits = [...new Set(this.#parked.flatMap(({ names }) => names))].slice(0, maxAwaits);
    this.suspend(awaits, this.#parked.length === 1 && this.#parked[0]!.cause === "gather");
  }

  suspend(awaits: string[], awaitsAll: boolean): void {
    this.halt(Object.assign(new Suspended(`the job is suspended at "${awaits[0]}"`), { [awaitedKey]: { awaits, awaitsAll } }));
  }

  /** Always rejects with Suspended, because any other error ends the process if the handler does not await the branch yet. */
  #rejectParked(cause: Error): void {
    for (const { reject } of this.#parked.splice(0)) {
      this.#runtime?.tolerateSuspensions();
      reject(cause instanceof Suspended ? cause : new Suspended("the attempt has ended", { cause }));
    }
  }

  /** Decides the attempt's outcome, and returns the error to throw. The first failure takes precedence, even over a suspension. */
  halt(error: Error): Error {
    if (this.halted === undefined || this.halted instanceof Suspended) {
      this.halted = error;
    }
    this.#rejectParked(this.halted);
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

  get isSuspended(): boolean {
    return this.halted instanceof Suspended;
  }

  /** Waits for the calls that the handler has left in progress. It then throws if the attempt was halted. */
  async close(hasReturned: boolean): Promise<void> {
    if (hasReturned && !this.halted && this.#unfinished.size > 0) {
      const { logger, logFields } = this.#delivery;
      warnOfUsage(logger, `handler "${logFields.task}" returned before its durable calls had ended; await each one, and do not race them`);
    }
    this.#rejectParked((this.#closed = new Suspended("the attempt has ended")));
    await Promise.all(this.#unfinished);
    if (this.halted) {
      throw this.halted;
    }
  }
}

/** Calls a handler, and lets its durable calls override the outcome. */
export async function withDurableOutcome<T>(e: Delivery, handler: () => T): Promise<Awaited<T>> {
  let hasReturned = false;
  try {
    const result = await handler();
    hasReturned = true;
    return result;
  } finally {
    if (e.journal) {
      await e.journal.calls.close(hasReturned);
    } else {
      e.newJournal = undefined;
    }
  }
}
