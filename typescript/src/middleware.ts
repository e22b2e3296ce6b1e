import type { Handler } from "./worker.js";

/** Wraps a handler to run code before and after every attempt. `next` always returns a promise, even if the handler is synchronous. */
export type Middleware = (next: (...args: Parameters<Handler>) => Promise<Awaited<ReturnType<Handler>>>) => Handler;

/** Applies middleware to a handler, the first one outermost. */
export function wrapped(handler: Handler, middleware: Middleware[]): Handler {
  if (!Array.isArray(middleware)) {
    throw new RangeError(`middleware: want a list of functions, is ${typeof middleware}`);
  }
  return middleware.reduceRight((next: Handler, wrap, i) => {
    const outer = typeof wrap === "function" && wrap(async (execution, signal) => next(execution, signal));
    if (typeof outer !== "function") {
      throw new RangeError(`middleware[${i}]: want a function that takes the next handler and returns a handler`);
    }
    return outer;
  }, handler);
}
