import { deliveryOf } from "./execution.js";
import type { Handler } from "./handler.js";

/**
 * Wraps a handler to run code before and after every attempt. `next` always returns a promise, even if the handler is synchronous.
 * It does not reject if a durable call suspends the attempt; see `Execution.isSuspended`.
 */
export type Middleware = (next: (...args: Parameters<Handler>) => Promise<Awaited<ReturnType<Handler>>>) => Handler;

const hideSuspension = (next: Handler): Parameters<Middleware>[0] => async (execution, signal) => {
  try {
    return await next(execution, signal);
  } catch (error) {
    if (!deliveryOf(execution)?.isSuspended) {
      throw error;
    }
  }
};

/** Applies middleware to a handler, the first one outermost. */
export function wrapped(handler: Handler, middleware: Middleware[]): Handler {
  if (!Array.isArray(middleware)) {
    throw new RangeError(`middleware: want a list of functions, is ${typeof middleware}`);
  }
  return middleware.reduceRight((next: Handler, wrap, i) => {
    const outer = typeof wrap === "function" && wrap(hideSuspension(next));
    if (typeof outer !== "function") {
      throw new RangeError(`middleware[${i}]: want a function that takes the next handler and returns a handler`);
    }
    return outer;
  }, handler);
}
