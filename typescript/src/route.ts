import { NeedsNewerWorker } from "./errors.js";
import type { Handler } from "./handler.js";

/** The job header that names a job's kind. */
export const handlerHeader = "handler";

/** The handler of one kind. `Kind.handle` makes a typed one. The kind `""` matches jobs without a `handler` header. */
export interface Route {
  kind: string;
  handler: Handler;
}

/**
 * Returns a handler that passes each job to the route for its kind. A job of an unknown kind waits for a newer worker, so that
 * it survives a rolling deployment in which only some workers know it. The kind of a workflow step without a `handler` header is
 * the step's name, or `""` if that has no route.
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
    const header = execution.headers[handlerHeader];
    const kind = header || (execution.step ?? "");
    const handler = handlers.get(kind) ?? (header ? undefined : handlers.get(""));
    if (handler === undefined) {
      const source = !header && execution.step ? "the step's name" : `the job's header "${handlerHeader}"`;
      const message = `no handler is named "${kind}" (${source})`;
      throw kind === "" ? new Error(message) : new NeedsNewerWorker(kind, message);
    }
    return handler(execution, signal);
  };
}
