import type { Handler } from "./worker.js";

/** The job header that names a job's kind. */
export const handlerHeader = "handler";

/** The handler of one kind. `Kind.handle` makes a typed one. The kind `""` matches jobs without a `handler` header. */
export interface Route {
  kind: string;
  handler: Handler;
}

/**
 * Returns a handler that passes each job to the route for its kind. An unknown kind is an ordinary, retryable failure, so that the
 * job survives a rolling deployment in which only some workers know it.
 */
export function route(...routes: Route[]): Handler {
  const handlers = new Map<string, Handler>();
  for (const { kind, handler } of routes) {
    if (typeof kind !== "string" || typeof handler !== "function") {
      throw new RangeError("route: want { kind, handler }, as a kind's handle method returns");
    }
    if (handlers.has(kind)) {
      throw new RangeError(`route: kind "${kind}" has two handlers`);
    }
    handlers.set(kind, handler);
  }
  return (execution, signal) => {
    const kind = execution.headers[handlerHeader] ?? "";
    const handler = handlers.get(kind);
    if (handler === undefined) {
      throw new Error(`no handler is named "${kind}" (the job's header "${handlerHeader}")`);
    }
    return handler(execution, signal);
  };
}
