/** Detects a worker whose handlers all wait for jobs that it has no slot left to run. */

/** Receives 1 when a handler begins to wait for a job's result, and -1 when that wait ends. */
export type WaitObserver = (change: 1 | -1) => void;

/** What a client knows of the handler that calls it. */
export interface HandlerScope {
  readonly job: { readonly tenant: string; readonly queue: string; readonly jobId: string };
  readonly onWait: WaitObserver;
}

/** Where an AsyncLocalStorage with the calling handler's scope is kept. It is global, so that all copies of the library share it. */
export const scopesKey = Symbol.for("carillon.handlerScopes");

export function currentHandlerScope(): HandlerScope | undefined {
  return (globalThis as { [scopesKey]?: { getStore(): HandlerScope | undefined } })[scopesKey]?.getStore();
}

export function currentWaitObserver(): WaitObserver | undefined {
  return currentHandlerScope()?.onWait;
}

const warnAfterMs = 5000;
const warning =
  "every slot is waiting for the result of another job, which this worker therefore cannot run; " +
  "start those jobs as children with execution.start, which frees the slot, or give them their own queue and worker";

/** Counts the waits of running handlers, and warns once each time that all slots have waited for a while. */
export class ResultWaits {
  readonly #slots: number;
  readonly #logger: Pick<Console, "warn">;
  readonly #waits = new Map<object, number>();
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(slots: number, logger: Pick<Console, "warn">) {
    this.#slots = slots;
    this.#logger = logger;
  }

  change(execution: object, change: number): void {
    const count = (this.#waits.get(execution) ?? 0) + change;
    if (count <= 0) {
      this.remove(execution);
    } else if (this.#waits.set(execution, count).size === this.#slots) {
      this.#timer ??= setTimeout(() => this.#logger.warn(warning, { concurrency: this.#slots }), warnAfterMs);
    }
  }

  remove(execution: object): void {
    if (this.#waits.delete(execution)) {
      clearTimeout(this.#timer);
      this.#timer = undefined;
    }
  }
}
