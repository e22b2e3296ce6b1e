import { performance } from "node:perf_hooks";
import { nextTick } from "node:process";
import { setImmediate } from "node:timers/promises";
import { createContextKey, createContextValues, type ContextValues } from "@connectrpc/connect";
import { nodeRuntime } from "../durable/runtime.js";
import type { CompleteItem, Lease } from "../gen/carillon/v1/worker_service_pb.js";
import { unguarded, type GuardedLease, type Platform, type PrefetchTerms } from "../platform.js";
import { observeWaits } from "../wait-context.js";
import { sharedNow, type Response } from "./protocol.js";
import { LeaseTable, Stage } from "./table.js";
import type { LeaseThread } from "./thread.js";

/** Marks a call as a claim of a run. */
export const guardKey = createContextKey<LeaseGuard | undefined>(undefined);

/** How long handlers are started in a row before timers, signals and I/O are served. */
const sliceMs = 10;

/** Connects one run of a worker to the lease thread. A run makes one claim at a time. */
export class LeaseGuard implements Platform {
  readonly durable = nodeRuntime;
  readonly observe = observeWaits;
  readonly canPrefetch = true;
  readonly run: number;
  /** Those of the current claim. */
  terms: PrefetchTerms = { slots: Infinity, maxWaitMs: 0 };
  readonly #thread: LeaseThread;
  /** The leases of the latest response that the run has not adopted, by token. */
  readonly #offered = new Map<string, SharedLease>();
  #sliceBegan = 0;

  constructor(thread: LeaseThread, run: number) {
    this.#thread = thread;
    this.run = run;
  }

  claimContext(terms: PrefetchTerms): ContextValues {
    this.terms = terms;
    return createContextValues().set(guardKey, this);
  }

  busyMs(): number {
    return performance.eventLoopUtilization().active || performance.now(); // Bun and Deno always report 0.
  }

  /** Begins a try of a claim. Leases that never reached the run, for example because an interceptor threw, are left to expire. */
  newClaim(maxExecutions: number): LeaseTable {
    this.#offered.forEach((lease) => lease.settled());
    this.#offered.clear();
    return LeaseTable.allocate(maxExecutions);
  }

  offer(table: LeaseTable, { id, receivedAt }: Response, leases: Lease[]): void {
    const batch = { thread: this.#thread, call: id, table, receivedAt };
    table.settle(leases.length, table.size);
    leases.slice(0, table.size).forEach((lease, index) => this.#offered.set(lease.leaseToken, new SharedLease(batch, index)));
    this.#sliceBegan = performance.now();
  }

  adopt({ leaseToken, atMostOnce }: Lease): GuardedLease {
    const lease = this.#offered.get(leaseToken);
    this.#offered.delete(leaseToken);
    if (atMostOnce) {
      lease?.allowRelease();
    }
    return lease ?? unguarded;
  }

  pause(): Promise<void> {
    if (performance.now() - this.#sliceBegan < sliceMs) {
      return new Promise((resolve) => nextTick(resolve)); // From a microtask, this waits for all other microtasks.
    }
    // Only the second immediate is certain to follow a poll for I/O.
    return setImmediate()
      .then(() => setImmediate())
      .then(() => void (this.#sliceBegan = performance.now()));
  }

  problem(): string | undefined {
    return this.#thread.problem();
  }

  close(): void {
    this.#thread.close(this.run);
  }
}

interface Batch {
  thread: LeaseThread;
  call: number;
  table: LeaseTable;
  receivedAt: number;
}

class SharedLease implements GuardedLease {
  readonly #batch: Batch;
  readonly #index: number;

  constructor(batch: Batch, index: number) {
    this.#batch = batch;
    this.#index = index;
  }

  get ageMs(): number {
    return sharedNow() - this.#batch.receivedAt;
  }

  get isSettled(): boolean {
    return this.#batch.table.stage(this.#index) === Stage.Settled;
  }

  start(): boolean {
    return this.#batch.table.advance(this.#index, Stage.Waiting, Stage.Calling);
  }

  yielded(): void {
    this.#batch.table.advance(this.#index, Stage.Calling, Stage.Running);
  }

  allowRelease(): void {
    this.#batch.thread.note({ call: this.#batch.call, index: this.#index, isReleasable: true });
  }

  markKillable(): void {
    this.#batch.thread.note({ call: this.#batch.call, index: this.#index, isKillable: true });
  }

  finished(item: CompleteItem, progress: Uint8Array | undefined): void {
    const { thread, call, table } = this.#batch;
    const { outcome, logs } = item;
    const isPlainSuccess = outcome.case === "succeeded" && outcome.value.lostChildren.length === 0;
    if (!isPlainSuccess || logs.length > 0 || progress || !table.putResult(this.#index, outcome.value.result)) {
      thread.note({ call, index: this.#index, item, progress });
    }
    table.advance(this.#index, Stage.Running, Stage.Finished);
  }

  settled(): void {
    this.#batch.table.settle(this.#index);
  }
}
