import type { Delivery } from "./delivery.js";
import { CarillonError, mayRepeat } from "./errors.js";
import { HeartbeatStatus } from "./gen/carillon/v1/worker_service_pb.js";
import { tryMs } from "./retry.js";
import type { WorkerSetup } from "./worker-setup.js";

/** The minimum interval between requests. */
const delayMs = 1000;
/** The limits of one request. The size exceeds what one attempt can have buffered. */
const maxBytes = 128 << 10;
const maxItems = 1000;

/**
 * Sends the logs of running attempts, in heartbeats of their own so that no lease depends on a large request. It makes one request
 * at a time. Whatever is left when an attempt ends goes with its completion.
 */
export class LogSender {
  readonly #worker: WorkerSetup;
  readonly #work: AbortSignal;
  /** The executions with unsent lines, in the order of their turns. */
  readonly #waiting = new Set<Delivery>();
  /** Is set from when a request is scheduled until it has ended. */
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(worker: WorkerSetup, work: AbortSignal) {
    this.#worker = worker;
    this.#work = work;
    work.addEventListener("abort", () => clearTimeout(this.#timer));
  }

  /** Gives an execution with unsent lines a turn. */
  enqueue(e: Delivery): void {
    this.#waiting.add(e);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#timer === undefined && this.#waiting.size > 0 && !this.#work.aborted) {
      this.#timer = setTimeout(() => {
        void this.#send(this.#nextBatch()).finally(() => {
          this.#timer = undefined;
          this.#schedule();
        });
      }, delayMs);
    }
  }

  #nextBatch(): Delivery[] {
    const batch: Delivery[] = [];
    let capacity = maxBytes;
    for (const e of this.#waiting) {
      const bytes = e.log.unsentBytes;
      if ((capacity -= bytes) < 0 || batch.length === maxItems) {
        break;
      }
      this.#waiting.delete(e);
      if (bytes > 0) {
        batch.push(e);
      }
    }
    return batch;
  }

  /** Makes one request. It leaves outages, cancellations and lost leases to the regular heartbeats, which find them too. */
  async #send(batch: Delivery[]): Promise<void> {
    if (batch.length === 0) {
      return;
    }
    const { carillon, config } = this.#worker;
    const items = batch.map((e) => ({ executionId: e.id, leaseToken: e.token, logs: e.log.unsent() }));
    const response = await carillon.workers
      .heartbeat({ worker: config.name, items }, { signal: this.#work, timeoutMs: tryMs })
      .catch(() => undefined);
    batch.forEach((e, i) => {
      const result = response?.results[i];
      if (result === undefined || (result.error && mayRepeat(CarillonError.fromItem(result.error), true))) {
        this.#waiting.add(e);
      } else if (result.status !== HeartbeatStatus.LOST) {
        e.log.acknowledge(items[i]!.logs.at(-1)!.number);
      }
    });
  }
}
