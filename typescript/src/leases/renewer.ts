import type { Client } from "@connectrpc/connect";
import { CarillonError, mayRepeat } from "../errors.js";
import { sizeOf } from "../exchange.js";
import { HeartbeatStatus, type WorkerService } from "../gen/carillon/v1/worker_service_pb.js";
import type { BlockingLimits } from "../platform.js";
import { tryMs } from "../retry.js";
import { sleep } from "../time.js";
import { stuckAfterTimeoutMs } from "../timeout.js";
import type { TrackedLease } from "./batch.js";
import { sharedNow } from "./protocol.js";
import { Stage } from "./table.js";
import { report } from "./watchdog.js";

/** Keeps a request with outcomes within the limits of common proxies. */
const maxBytes = 512 << 10;
const retryMs = 250;

/** Does for a run what its event loop is too late for: it renews leases, delivers outcomes and releases what cannot start in time. */
export class Renewer {
  readonly #workers: Client<typeof WorkerService>;
  readonly #limits: BlockingLimits;
  readonly #renewing = new Set<TrackedLease>();
  #isDelivering = false;
  #isFailing = false;

  constructor(workers: Client<typeof WorkerService>, limits: BlockingLimits) {
    this.#workers = workers;
    this.#limits = limits;
  }

  /** `blockedSince` is when the event loop last responded, and `stalledAt` when it was last found to be late. */
  check(leases: TrackedLease[], now: number, blockedSince: number, stalledAt: number): void {
    const limitAt = blockedSince + this.#limits.maxBlockedMs;
    const stuckAfterMs = this.#limits.stuckAfterMs ?? stuckAfterTimeoutMs;
    // The server's timeout runs while a job with a slot waits to start. If no handler is in its way, the machine may be slow.
    const waitShare = leases.some(({ stage }) => stage > Stage.Waiting && stage <= Stage.Finished) ? 0.1 : 0.5;
    for (const lease of leases) {
      const startBy = lease.startBy ?? lease.receivedAt + lease.timeoutMs * waitShare;
      if (now >= Math.min(startBy, limitAt, lease.cancelledAt, lease.lostAt)) {
        lease.releaseIf(Stage.Waiting);
      }
      if (stalledAt === now && lease.timeoutMs < Infinity && now >= lease.keptUntil(limitAt, stuckAfterMs)) {
        lease.giveUp();
      }
    }
    const due = leases.filter((lease) => {
      const intervalMs = Math.min(lease.leaseMs / 3, lease.timeoutMs / 4);
      const isKept = now < Math.min(lease.keptUntil(limitAt, stuckAfterMs), lease.lostAt);
      return isKept && stalledAt >= lease.renewedAt && now >= lease.renewedAt + intervalMs && !this.#renewing.has(lease);
    });
    if (due.length > 0) {
      void this.#renew(due, now);
    }
    const ended = leases.filter((lease) => (stalledAt === now || lease.stage === Stage.Releasing) && lease.collect());
    if (ended.length > 0 && !this.#isDelivering) {
      void this.#deliver(ended);
    }
  }

  async #renew(leases: TrackedLease[], sentAt: number): Promise<void> {
    leases.forEach((lease) => this.#renewing.add(lease));
    try {
      const items = leases.map((lease) => ({ ...lease.ids, workerEnforcesTimeout: lease.enforcesTimeout }));
      const timeoutMs = Math.max(2000, Math.min(tryMs, ...leases.map((lease) => lease.leaseMs / 3)));
      const { results } = await this.#workers.heartbeat({ worker: this.#limits.name, items }, { timeoutMs });
      this.#isFailing = false;
      results.forEach(({ status, error }, i) => {
        const lease = leases[i]!;
        lease.renewedAt = error ? lease.renewedAt : sentAt;
        if (status === HeartbeatStatus.LOST) {
          lease.lostAt = sharedNow();
        } else if (status === HeartbeatStatus.CANCEL_REQUESTED) {
          lease.cancelledAt = Math.min(lease.cancelledAt, sharedNow());
        }
      });
    } catch (error) {
      if (!this.#isFailing) {
        report("heartbeat failed while the event loop is blocked", { error: String(error) });
      }
      this.#isFailing = true;
    }
    await sleep(retryMs);
    leases.forEach((lease) => this.#renewing.delete(lease));
  }

  /** Sends outcomes. The application may send them too, which is harmless, and it alone deals with those that are refused. */
  async #deliver(ended: TrackedLease[]): Promise<void> {
    const worker = this.#limits.name;
    let bytes = 0;
    const batch = ended.filter((lease, i) => (bytes += sizeOf(lease.item!) + (lease.progress?.length ?? 0)) <= maxBytes || i === 0);
    this.#isDelivering = true;
    try {
      await this.#saveProgress(batch.filter((lease) => lease.progress));
      const leases = batch.filter((lease) => !lease.progress);
      if (leases.length > 0) {
        const { results } = await this.#workers.complete({ worker, items: leases.map((lease) => lease.item!) });
        results.forEach(({ result }, i) =>
          result.case === "error" ? failed(leases[i]!, CarillonError.fromItem(result.value)) : leases[i]!.settled(),
        );
      }
    } catch (error) {
      batch.forEach((lease) => failed(lease, CarillonError.from(error)));
    }
    this.#isDelivering = false;
  }

  async #saveProgress(leases: TrackedLease[]): Promise<void> {
    if (leases.length > 0) {
      const items = leases.map(({ ids, progress }) => ({ ...ids, progress }));
      const { results } = await this.#workers.heartbeat({ worker: this.#limits.name, items });
      results.forEach(({ error }, i) => (error ? failed(leases[i]!, CarillonError.fromItem(error)) : (leases[i]!.progress = undefined)));
    }
  }
}

function failed(lease: TrackedLease, error: CarillonError): void {
  if (!mayRepeat(error, true)) {
    lease.item = undefined;
  }
}
