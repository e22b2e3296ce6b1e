/** The parts of durable steps that need Node.js. */
import { AsyncLocalStorage } from "node:async_hooks";
import type { DurableRuntime, RunningStep } from "./calls.js";
import { Suspended } from "./types.js";

/** Marks the listener, so that two copies of the library do not take each other's for the application's. */
const mark = Symbol.for("carillon.ignoresSuspensions");

function ignoreSuspension(reason: Error): void {
  if (!(reason instanceof Suspended) && process.listenerCount("unhandledRejection") === 1) {
    // Any listener disables the default handling, so repeat the rejection without this one.
    process.off("unhandledRejection", ignoreSuspension);
    void Promise.reject(reason);
  }
}

export const nodeRuntime: DurableRuntime = {
  steps: new AsyncLocalStorage<RunningStep>(),
  tolerateSuspensions() {
    if (!process.listeners("unhandledRejection").some((listener) => mark in listener)) {
      process.on("unhandledRejection", Object.assign(ignoreSuspension, { [mark]: true }));
    }
  },
};
