/** The parts of durable steps that need Node.js. */
import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate } from "node:timers";
import { causesAndMembers } from "../outcome.js";
import { unhandledErrors } from "./calls.js";
import { observeOperations, Operations } from "./ordinary.js";
import type { DurableRuntime, HandlerScope, OrdinaryWork, RunningStep } from "./store.js";
import { Suspended } from "./types.js";

const context = new AsyncLocalStorage<Scope | RunningStep | undefined>();
let isObserving = false;

function currentScope(): Scope | undefined {
  const store = context.getStore();
  return store instanceof Scope ? store : undefined;
}

class Scope implements HandlerScope {
  /** Is unset when the handler has ended. A connection that it has opened keeps the scope for longer. */
  operations: Operations | undefined = new Operations();
  /** What the attempt's durable calls have thrown. */
  #thrown: WeakSet<object> | undefined;

  constructor(private readonly logger: Pick<Console, "warn">) {}

  enter<T>(handler: () => T): T {
    return context.run(this, handler);
  }

  ordinaryWork(): OrdinaryWork[] {
    return this.operations?.pending() ?? [];
  }

  tolerate(error: unknown): void {
    this.#thrown ??= new WeakSet();
    this.#thrown.add(Object(error) as object);
    if (!process.listeners("unhandledRejection").includes(onRejection)) {
      process.on("unhandledRejection", onRejection);
    }
  }

  /** A branch may replace a durable call's error with one of its own, so every rejection after such an error is excused. */
  excuses(error: unknown): boolean {
    const thrown = this.#thrown;
    const fromCalls = causesAndMembers(error).filter((one) => thrown?.has(one as object));
    fromCalls.forEach((one) => unhandledErrors.add(one as object));
    if (thrown && fromCalls.length === 0) {
      this.logger.warn("a branch of a handler has failed, and nothing awaits it yet", { error });
    }
    return thrown !== undefined;
  }

  close(): void {
    this.operations = undefined;
  }
}

/** Holds the test of each copy of the library on its listener, so that they do not take each other's for the application's. */
const excusesKey = Symbol.for("carillon.excusesRejection");
type Listener = NodeJS.UnhandledRejectionListener & { [excusesKey]?: (reason: unknown) => boolean };

const onRejection: Listener = (reason) => {
  const listeners: Listener[] = process.listeners("unhandledRejection");
  if (listeners.every((listener) => listener[excusesKey]?.(reason) === false)) {
    // Any listener disables the default handling, so repeat the rejection without this one.
    process.off("unhandledRejection", onRejection);
    void Promise.reject(reason as Error);
  }
};
// Node.js calls the listener in the context of the rejected promise.
onRejection[excusesKey] = (reason) => reason instanceof Suspended || (currentScope()?.excuses(reason) ?? false);

export const nodeRuntime: DurableRuntime = {
  newScope(logger) {
    if (!isObserving) {
      isObserving = true;
      observeOperations(() => currentScope()?.operations);
    }
    return new Scope(logger);
  },
  runAs: (step, fn) => context.run(step, fn),
  currentStep() {
    const store = context.getStore();
    return store instanceof Scope ? undefined : store;
  },
  defer: (fn) => void setImmediate(fn),
};
