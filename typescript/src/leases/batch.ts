import { create, fromBinary } from "@bufbuild/protobuf";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { Execution } from "../execution.js";
import { ExchangeResponseSchema } from "../gen/carillon/v1/exchange_service_pb.js";
import { ClaimResponseSchema, CompleteItemSchema, type CompleteItem, type Lease } from "../gen/carillon/v1/worker_service_pb.js";
import { deliveryKey } from "../keys.js";
import { released, stuck } from "../outcome.js";
import type { PrefetchTerms } from "../platform.js";
import type { Claim, Response } from "./protocol.js";
import { LeaseTable, Stage } from "./table.js";

/** The lease thread's record of a lease. Times are on the shared clock. */
export class TrackedLease {
  readonly ids: { executionId: string; leaseToken: string };
  readonly logFields: object;
  readonly leaseMs: number;
  readonly receivedAt: number;
  /** When a prefetched lease is released unless it has started. Other leases have none. */
  readonly startBy: number | undefined;
  /** Infinity if the attempt has no timeout. */
  readonly timeoutMs: number;
  isKillable = false;
  /** Whether the thread has reported the timeout of a stuck handler. */
  #isGivenUp = false;
  /** False for an at-most-once lease until the run has adopted it. The run might still resend the claim, and start it from that. */
  isReleasable: boolean;
  /** The outcome and the last checkpoint of a handler that has ended, until the server has responded to them. */
  item: CompleteItem | undefined;
  progress: Uint8Array | undefined;
  /** When the thread last sent a heartbeat that succeeded. */
  renewedAt: number;
  /** When the thread learned of a cancellation, and of the loss of the lease. */
  cancelledAt = Infinity;
  lostAt = Infinity;
  readonly #table: LeaseTable;
  readonly #index: number;

  constructor(lease: Lease, receivedAt: number, terms: PrefetchTerms, table: LeaseTable, index: number) {
    const { logFields, leaseMs } = new Execution(lease)[deliveryKey];
    this.ids = { executionId: lease.executionId, leaseToken: lease.leaseToken };
    this.isReleasable = !lease.atMostOnce;
    this.logFields = logFields;
    this.leaseMs = leaseMs;
    this.receivedAt = this.renewedAt = receivedAt;
    this.startBy = index < terms.slots ? undefined : receivedAt + terms.maxWaitMs;
    this.timeoutMs = lease.attemptTimeout ? durationMs(lease.attemptTimeout) : Infinity;
    this.#table = table;
    this.#index = index;
  }

  get stage(): Stage {
    return this.#table.stage(this.#index);
  }

  /** The latest time at which the attempt times out. A prefetched attempt's timeout counts from its start. */
  get timeoutAt(): number {
    return (this.startBy ?? this.receivedAt) + this.timeoutMs;
  }

  /** Whether the server may take a loss of the lease for a timeout. It must not for a prefetched job that has not started. */
  get enforcesTimeout(): boolean {
    return this.timeoutMs < Infinity && (this.startBy === undefined || (this.stage !== Stage.Waiting && this.stage !== Stage.Releasing));
  }

  /** When the thread stops renewing the lease, if the event loop stays blocked. `limitAt` is when `maxBlockedMs` will have passed. */
  keptUntil(limitAt: number, stuckAfterMs: number): number {
    const stuckAt = this.timeoutAt + stuckAfterMs;
    if (stuckAt === Infinity) {
      return limitAt;
    }
    return this.isKillable || this.stage >= Stage.Finished ? Math.max(stuckAt, limitAt) : stuckAt;
  }

  /** Reports whether there is an outcome to deliver, which is then in `item`. */
  collect(): boolean {
    const result = this.#table.takeResult(this.#index);
    if (result) {
      this.item = create(CompleteItemSchema, { ...this.ids, outcome: { case: "succeeded", value: { result } } });
    }
    return this.item !== undefined;
  }

  /** Decides to give the lease back uncounted, if it is still at a stage. */
  releaseIf(stage: Stage): void {
    if (this.isReleasable && this.#table.advance(this.#index, stage, Stage.Releasing)) {
      this.item = released(this.ids, stage === Stage.Waiting);
    }
  }

  /** Decides to report the timeout of a handler that is still running. Its stage stays, because the watchdog needs it. */
  giveUp(): void {
    if (this.#isRunning && !this.#isGivenUp) {
      this.#isGivenUp = true;
      this.item = stuck(this.ids);
    }
  }

  get #isRunning(): boolean {
    return this.stage === Stage.Calling || this.stage === Stage.Running;
  }

  /** The server has accepted `item`. */
  settled(): void {
    if (this.#isGivenUp && this.#isRunning) {
      this.item = undefined;
    } else {
      this.#table.settle(this.#index);
    }
  }
}

/** The response to a claim, which is decoded only when it is needed. */
export class Batch {
  readonly run: number;
  readonly #table: LeaseTable;
  readonly #terms: PrefetchTerms;
  readonly #response: Response;
  readonly #isExchange: boolean;
  #leases: TrackedLease[] | undefined;

  constructor({ run, terms, memory }: Claim, url: string, response: Response) {
    this.run = run;
    this.#terms = terms;
    this.#table = new LeaseTable(memory);
    this.#response = response;
    this.#isExchange = url.includes("ExchangeService/");
  }

  get receivedAt(): number {
    return this.#response.receivedAt;
  }

  get isSettled(): boolean {
    return this.#table.isSettled;
  }

  /**
   * Reports whether the thread may have work to do for these leases. As long as the event loop responds, it renews and reports them, and
   * releases the prefetched ones. But it does not watch the timeout of a job that has a slot and waits for other handlers.
   */
  needsCheck(stalledAt: number): boolean {
    return stalledAt >= this.receivedAt || this.#leases !== undefined || this.#table.hasWaiting(this.#terms.slots);
  }

  get leases(): TrackedLease[] {
    return (this.#leases ??= this.#decode().map((lease, i) => new TrackedLease(lease, this.receivedAt, this.#terms, this.#table, i)));
  }

  #decode(): Lease[] {
    const { body } = this.#response;
    this.#response.body = new Uint8Array(); // The payloads may be large.
    try {
      const claim = this.#isExchange ? fromBinary(ExchangeResponseSchema, body).claim : fromBinary(ClaimResponseSchema, body);
      return claim?.leases.slice(0, this.#table.size) ?? [];
    } catch {
      return []; // The application's thread reports a malformed response.
    }
  }
}
