/** Calls handlers, which may turn out to make durable calls. */
import type { ExecutionDelivery } from "../execution.js";

/** Calls a handler with its middleware, and lets its durable calls override the outcome. */
export async function withDurableOutcome<T>(e: ExecutionDelivery, handler: () => T): Promise<Awaited<T>> {
  let failure: { error: unknown } | undefined;
  try {
    return await handler();
  } catch (error) {
    failure = { error };
    throw error;
  } finally {
    e.log.isMuted = false;
    const journal = e.forcesReplay ? e.openJournal() : e.journal;
    const closing = journal?.close(failure);
    e.scope?.close();
    if (closing) {
      await closing;
    } else {
      e.newJournal = undefined;
    }
  }
}

/** Calls the handler itself. Middleware stays outside, because its timers and log lines belong to the attempt and are not replayed. */
export function enterHandler<T>(e: ExecutionDelivery, handler: () => T | Promise<T>): Promise<T> {
  e.log.isMuted = e.lease.receivedOrder !== undefined;
  return new Promise((resolve, reject) => {
    e.abandonHandler = reject;
    const ended = Promise.resolve(e.scope ? e.scope.enter(handler) : handler());
    ended.then(resolve, (error: Error) => {
      e.journal?.noteHandlerFailed();
      reject(error);
    });
  });
}
