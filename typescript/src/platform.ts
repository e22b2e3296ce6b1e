/** What a worker needs from Node.js. The client carries it, so that the worker's modules also load in a browser. */
import { createContextValues, type ContextValues } from "@connectrpc/connect";
import type { DurableRuntime } from "./durable/store.js";
import type { CompleteItem, Lease } from "./gen/carillon/v1/worker_service_pb.js";
import type { HandlerScope } from "./result-waits.js";

export type Logger = Pick<Console, "info" | "warn" | "error">;

/** The options of a worker that apply while its event loop is blocked. */
export interface BlockingLimits {
  name: string;
  graceMs: number;
  maxBlockedMs: number;
  maxStuck: number;
  stuckAfterMs?: number;
}

/** A worker as its health probe sees it. */
export interface ProbedWorker {
  logger: Logger;
  maxBlockedMs: number;
  /** Returns the reason why it cannot work, if there is one. */
  problem(): string | undefined;
}

/** Says which leases of a claim are prefetched, and for how long. */
export interface PrefetchTerms {
  /** The number of free slots. The leases after that many are prefetched. */
  readonly slots: number;
  /** A prefetched lease is released if its handler has not started this long after its arrival. */
  readonly maxWaitMs: number;
}

/** Serves one run of a worker. */
export interface Platform {
  readonly durable?: DurableRuntime;
  /** Whether prefetched leases are released in time while the event loop is blocked. */
  readonly canPrefetch: boolean;
  /** Returns the context for a claim, whose leases are then kept while the event loop is blocked. */
  claimContext(terms: PrefetchTerms): ContextValues;
  /** Returns the total time for which the event loop has been busy, or an upper bound. */
  busyMs(): number;
  /** Takes charge of a lease of the latest claim. */
  adopt(lease: Lease): GuardedLease;
  /** Lets the handler that was just started get as far as it can, before the next one might block the event loop. */
  pause(): Promise<void> | undefined;
  /** Calls a handler, so that the clients which it uses can find its scope. */
  observe<T>(scope: HandlerScope, handler: () => T): T;
  /** Returns the reason why leases are no longer kept, if there is one. */
  problem?(): string | undefined;
  close(): void;
}

/** Reports the stages of an attempt to whatever keeps its lease. */
export interface GuardedLease {
  /** How long ago the lease arrived. */
  readonly ageMs: number;
  /** Whether the server needs no more reports. */
  readonly isSettled: boolean;
  /** Reports whether the handler may be called. It may not if the lease is being released. */
  start(): boolean;
  /** The call of the handler has returned, usually with a promise. */
  yielded(): void;
  /** The handler runs in a child, which the worker kills after the timeout once its event loop is free. */
  markKillable(): void;
  finished(item: CompleteItem, progress: Uint8Array | undefined): void;
  settled(): void;
}

/** A lease that depends on the event loop. */
export const unguarded: GuardedLease = {
  ageMs: 0,
  isSettled: false,
  start: () => true,
  yielded() {},
  markKillable() {},
  finished() {},
  settled() {},
};

export const unguardedWarning = "a handler that blocks the event loop can make this worker lose its leases";

/** Returns the platform for a client without a lease thread. Outside a browser, it warns at the first job. */
export function portablePlatform(logger: Logger, reason: string): Platform {
  let mustWarn = Boolean(globalThis.process?.versions?.node);
  const adopt = () => {
    if (mustWarn) {
      mustWarn = false;
      logger.warn(`${unguardedWarning}, because ${reason}`);
    }
    return unguarded;
  };
  return {
    canPrefetch: false,
    claimContext: createContextValues,
    busyMs: () => performance.now(),
    adopt,
    pause: () => undefined,
    observe: (_, handler) => handler(),
    close() {},
  };
}
