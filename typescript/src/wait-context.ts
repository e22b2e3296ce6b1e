/** Attributes waits for results to handlers, for Node.js. */
import { AsyncLocalStorage } from "node:async_hooks";
import { observersKey, type WaitObserver } from "./result-waits.js";

export function observeWaits<T>(observer: WaitObserver, handler: () => T): T {
  const shared = globalThis as { [observersKey]?: AsyncLocalStorage<WaitObserver> };
  return (shared[observersKey] ??= new AsyncLocalStorage<WaitObserver>()).run(observer, handler);
}
