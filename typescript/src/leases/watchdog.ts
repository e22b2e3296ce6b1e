import { writeSync } from "node:fs";
import type { BlockingLimits } from "../platform.js";
import { stuckAfterLossMs, stuckAfterTimeoutMs } from "../timeout.js";
import type { TrackedLease } from "./batch.js";
import { Stage } from "./table.js";

/** How long the event loop is blocked before that is reported. */
const warnAfterMs = 30_000;
/** A shorter block leaves stuck handlers to the application's thread. */
const minBlockedMs = 1000;

/** Writes to standard error. The worker's logger, and even this thread's console, depend on the blocked event loop. */
export function report(message: string, fields: object): void {
  try {
    writeSync(2, `carillon: ${message} ${JSON.stringify(fields)}\n`);
  } catch {
    // Standard error is closed or full.
  }
}

/** Reports a run's blocked event loop, and decides when only a restart can help. */
export class Watchdog {
  readonly #limits: BlockingLimits;
  /** The start of the current block, and what has been reported about it. */
  #blockedSince = 0;
  readonly #reported = new Set<string>();

  constructor(limits: BlockingLimits) {
    this.#limits = limits;
  }

  /** Returns true if the process should end. */
  check(leases: TrackedLease[], now: number, blockedSince: number): boolean {
    const { name, maxBlockedMs, maxStuck, graceMs } = this.#limits;
    if (blockedSince !== this.#blockedSince) {
      this.#blockedSince = blockedSince;
      this.#reported.clear();
    }
    const blockedMs = Math.round(now - blockedSince);
    if (blockedMs < minBlockedMs) {
      return false;
    }
    const culprit = leases.find((lease) => lease.stage === Stage.Calling);
    const suspects = culprit ? [culprit] : leases.filter((lease) => lease.stage === Stage.Running);
    const once = (message: string) => {
      if (!this.#reported.has(message)) {
        this.#reported.add(message);
        report(message, { worker: name, blockedMs, handlers: suspects.slice(0, 10).map((lease) => lease.logFields) });
      }
    };
    if (blockedMs >= maxBlockedMs) {
      once("the event loop is blocked for longer than maxBlockedMs, so leases without an attempt timeout are no longer renewed");
    } else if (blockedMs >= warnAfterMs) {
      once("the event loop is blocked, so the worker starts no jobs; use isolate for handlers that block");
    }
    const stuckAt = Math.max(blockedSince, ...suspects.map((lease) => this.#stuckAt(lease)));
    if (suspects.length === 0 || now < stuckAt) {
      return false;
    }
    once("a handler cannot be stopped, and the event loop is blocked");
    leases.forEach((lease) => lease.releaseIf(Stage.Waiting));
    // Without a culprit, the loop may be doing legitimate work for another part of the application.
    return maxStuck > 0 && now >= stuckAt + graceMs && (culprit !== undefined || blockedMs >= maxBlockedMs);
  }

  #stuckAt({ timeoutAt, timeoutMs, leaseMs, cancelledAt, lostAt }: TrackedLease): number {
    const { stuckAfterMs, maxBlockedMs } = this.#limits;
    const expiresAt = timeoutMs === Infinity ? this.#blockedSince + maxBlockedMs + leaseMs : Infinity;
    const afterLoss = Math.min(cancelledAt, lostAt, expiresAt) + (stuckAfterMs ?? stuckAfterLossMs);
    return Math.min(afterLoss, timeoutAt + (stuckAfterMs ?? stuckAfterTimeoutMs));
  }
}
