/** Attributes the calls of clients to handlers, for Node.js. */
import { AsyncLocalStorage } from "node:async_hooks";
import { scopesKey, type HandlerScope } from "./result-waits.js";

export function observeWaits<T>(scope: HandlerScope, handler: () => T): T {
  const shared = globalThis as { [scopesKey]?: AsyncLocalStorage<HandlerScope> };
  return (shared[scopesKey] ??= new AsyncLocalStorage<HandlerScope>()).run(scope, handler);
}
