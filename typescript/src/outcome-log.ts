import type { Delivery } from "./delivery.js";
import { Cancelled } from "./durable/types.js";
import { NeedsNewerServer } from "./errors.js";
import { LogLevel } from "./gen/carillon/v1/execution_pb.js";
import type { CompleteItem } from "./gen/carillon/v1/worker_service_pb.js";
import { stackOf } from "./outcome.js";
import type { Logger } from "./platform.js";
import { unavailableReason } from "./result.js";

/** The warning about a kind that needs a newer worker is not repeated for this long. */
const intervalMs = 60_000;
/** Bounds the kinds that are warned about in one interval. */
const maxKinds = 1000;

/** Logs the outcomes that need attention, in the worker's log and in the attempt's. */
export class OutcomeLog {
  readonly #logger: Logger;
  /** When each kind was warned about, oldest first. */
  readonly #warned = new Map<string, number>();

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  record(e: Delivery, { outcome }: CompleteItem, thrown?: unknown): void {
    if (outcome.case === "succeeded") {
      const reason = unavailableReason(outcome.value.result);
      if (reason !== undefined) {
        this.#logger.warn("result unavailable: the job succeeds, but its result cannot be encoded", { ...e.logFields, reason });
      }
    } else if (outcome.case === "failed" && !(thrown instanceof Cancelled)) {
      const { error, nonRetryable, waitForUpgrade } = outcome.value;
      if (waitForUpgrade) {
        this.#warnOfUpgrade(e, error, thrown instanceof NeedsNewerServer ? "server" : "worker");
        if (e.attempt <= 1) {
          return; // Waiting uses no attempt, so a later one suggests that the server fails the job instead.
        }
      }
      const stack = stackOf(thrown);
      this.#logger.warn("attempt failed", { ...e.logFields, error, nonRetryable, ...(stack && { stack }) });
      if (stack) {
        e.log.write(LogLevel.ERROR, stack);
      }
    }
  }

  #warnOfUpgrade(e: Delivery, error: string, outdated: "server" | "worker"): void {
    const now = performance.now();
    for (const [kind, at] of this.#warned) {
      if (now - at < intervalMs) {
        break;
      }
      this.#warned.delete(kind);
    }
    const fields = e.logFields;
    if (!this.#warned.has(fields.task) && this.#warned.size < maxKinds) {
      this.#warned.set(fields.task, now);
      this.#logger.warn(`the job waits for a newer ${outdated}`, { ...fields, error });
    }
  }
}
