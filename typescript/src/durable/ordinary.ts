/**
 * Observes the timers and the I/O that handlers start outside their steps, with the hooks of Node.js. It cannot see a request on a
 * connection that is already open, such as a database query, unless that is an HTTP request.
 */
import { createHook } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { ClientRequest } from "node:http";
import type { OrdinaryWork } from "./store.js";

interface Operation extends OrdinaryWork {
  isPending(): boolean;
  /** Reports whether a branch may be waiting for it. Default: true. */
  isAwaitable?(): boolean;
}

/** The fields of Node's timers. They have no public equivalent. */
interface Timer {
  _destroyed: boolean;
  _idleTimeout: number;
  _onTimeout: unknown;
  hasRef(): boolean;
}

/** The resources that end with their first callback. */
const requestTypes = new Set([
  "FILEHANDLECLOSEREQ",
  "FSREQCALLBACK",
  "FSREQPROMISE",
  "GETADDRINFOREQWRAP",
  "PIPECONNECTWRAP",
  "QUERYWRAP",
  "TCPCONNECTWRAP",
]);
const minPruneSize = 64;
/** With this option, a hook costs nothing for promises. */
const withoutPromises: object = { trackPromises: false };

/** The ids of the observed requests that have not called back. */
const openRequests = new Set<number>();
/** Is enabled by the first request, because it runs after every callback. */
const requestEnds = createHook({ ...withoutPromises, after: (id) => void openRequests.delete(id) });

/** The operations of one attempt. */
export class Operations {
  #all: Operation[] = [];
  #pruneAt = minPruneSize;

  add(operation: Operation): void {
    if (this.#all.push(operation) >= this.#pruneAt) {
      this.#prune();
    }
  }

  pending(): OrdinaryWork[] {
    this.#prune();
    return this.#all.filter((operation) => operation.isAwaitable?.() ?? true);
  }

  #prune(): void {
    this.#all = this.#all.filter((operation) => operation.isPending());
    this.#pruneAt = minPruneSize + 2 * this.#all.length;
  }
}

/** Only a timer that settles a promise counts. Others, such as a connection pool's idle timer, continue no branch of the handler. */
function timerOperation(timer: Timer, origin: Error): Operation {
  const isInExecutor = () => /\(node:timers:.*\n.*\n\s+at new Promise |node:timers\/promises/.test(String(origin.stack));
  const callsResolver = () => String(timer._onTimeout) === "function () { [native code] }" && (timer._onTimeout as () => void).name === "";
  return {
    timerMs: timer._idleTimeout,
    isPending: () => !timer._destroyed,
    isAwaitable: () => timer.hasRef() && (callsResolver() || isInExecutor()),
  };
}

function ioOperation(id: number, type: string, resource: object): Operation | undefined {
  if (requestTypes.has(type)) {
    openRequests.add(id);
    requestEnds.enable();
    return { isPending: () => openRequests.has(id) };
  }
  switch (type) {
    case "Immediate":
      return { isPending: () => !(resource as Timer)._destroyed };
    case "PROCESSWRAP":
      return { isPending: () => Boolean((resource as { hasRef(): boolean | undefined }).hasRef()) };
    case "HTTPCLIENTREQUEST": {
      const { req } = resource as { req?: ClientRequest & { res?: unknown } };
      return req && { isPending: () => !req.destroyed && !req.res };
    }
  }
  return undefined;
}

/** Starts observing, for the rest of the process. `current` returns the operations of the handler whose code is running, if any. */
export function observeOperations(current: () => Operations | undefined): void {
  const hooks = {
    ...withoutPromises,
    init(id: number, type: string, _trigger: number, resource: object) {
      const operations = type === "PROMISE" || type === "TickObject" ? undefined : current();
      if (operations === undefined) {
        return;
      }
      // The error is made here, because a stack trace has only ten frames.
      const operation = type === "Timeout" ? timerOperation(resource as Timer, new Error()) : ioOperation(id, type, resource);
      if (operation) {
        operations.add(operation);
      }
    },
  };
  createHook(hooks).enable();
  observeFetch(current);
}

/** A request ends with its response's headers, because nothing obliges a handler to read the body. */
function observeFetch(current: () => Operations | undefined): void {
  const open = new WeakSet<object>();
  const requestOf = (message: unknown) => (message as { request: object }).request;
  subscribe("undici:request:create", (message) => {
    const request = requestOf(message);
    open.add(request);
    current()?.add({ isPending: () => open.has(request) });
  });
  for (const channel of ["undici:request:headers", "undici:request:error"]) {
    subscribe(channel, (message) => open.delete(requestOf(message)));
  }
}
