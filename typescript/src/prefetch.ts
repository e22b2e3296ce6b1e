/** Keeps last attempts from being prefetched, because a crash would make dead letters of jobs that never started. */
import type { Lease } from "./gen/carillon/v1/worker_service_pb.js";

/** A worker prefetches once it has seen what its queues hold. After a last attempt, it first waits for as many other jobs as it would. */
export class Prefetch {
  readonly #configured: number;
  #jobsToSee = 1;

  constructor(configured: number) {
    this.#configured = configured;
  }

  /** How many executions may be claimed beyond the concurrency. */
  get limit(): number {
    return this.#jobsToSee > 0 ? 0 : this.#configured;
  }

  observe(leases: Lease[]): void {
    this.#jobsToSee = leases.some((lease) => lease.lastChance) ? this.#configured : Math.max(0, this.#jobsToSee - leases.length);
  }
}
