/** The library's own state of an execution. Middleware and handlers never see it, so they can store any name on the `Execution`. */
import { durationMs } from "@bufbuild/protobuf/wkt";
import type { Interrupted } from "./attempt-errors.js";
import type { HandlerScope } from "./durable/store.js";
import type { ListItemsResponse } from "./gen/carillon/v1/step_service_pb.js";
import type { Lease } from "./gen/carillon/v1/worker_service_pb.js";
import { linesKey } from "./keys.js";
import type { AttemptLog, LogLines } from "./logs.js";
import { unguarded, type GuardedLease } from "./platform.js";
import type { SentryScopes, SentrySink } from "./sentry.js";
import type { Countdown } from "./timeout.js";

/** The fields of an `Execution` that the library reads. */
interface ExecutionFields {
  readonly headers: Readonly<Record<string, string>>;
  readonly step: string | undefined;
  readonly contentType: string;
}

/** The part of a `Journal` that a delivery reads. */
interface JournalStatus {
  readonly calls: { readonly isSuspended: boolean };
}

/**
 * One delivery of an execution to a worker, from the claim until its outcome is reported. `Execution` and `Journal` are built on this
 * class, so it takes their types as parameters. Code that needs the whole of either uses `ExecutionDelivery`.
 */
export class Delivery<E extends ExecutionFields = ExecutionFields, J extends JournalStatus = JournalStatus> {
  /** What the handler receives. */
  readonly execution: E;
  readonly lease: Lease;
  readonly id: string;
  readonly attempt: number;
  readonly token: string;
  readonly leaseMs: number;
  /** The lines of the execution's log, even after middleware has replaced `execution.log`. */
  readonly log: LogLines;
  readonly control = new AbortController();
  /** When the attempt times out, on the clock of performance.now. A prefetched attempt has none until it starts. */
  timeoutAt: number | undefined;
  /** When a prefetched execution is released unless it has started, on the same clock. It is Infinity for any other. */
  startBy = Infinity;
  /** The progress that the server does not have yet. */
  news: Uint8Array | undefined;
  /** Is called when `news` has been set. */
  hasNews: () => void = () => {};
  /** The heartbeat in flight that carries progress. */
  carrying: Promise<unknown> | undefined;
  /** When the last such heartbeat was sent, on the clock of performance.now. */
  lastCarried = 0;
  guard: GuardedLease = unguarded;
  /** The worker's logger. */
  logger: Pick<Console, "warn"> = console;
  /** Is aborted when the worker's run has ended. */
  runEnded: AbortSignal | undefined;
  /** Runs out at the attempt timeout. */
  timeout: Countdown | undefined;
  /** Whether that has happened, even if the handler had been interrupted for another reason. */
  hasTimedOut = false;
  /** Is false while an isolated handler waits for its child, and so has not been called. */
  hasReachedChild: boolean | undefined;
  /** Whether the handler runs in a child that is killed if it does not end. */
  isKillable = false;
  /** Tells the health probe why no child can be started for a handler, or that one has been. */
  reportStart: (problem: string | undefined) => void = () => {};
  /** What the handler has thrown, or the reason of a signal that it has ignored, and the signal's reason at that time. */
  failure: { error: unknown; interruption: Interrupted | undefined } | undefined;
  sentryScopes: SentryScopes | undefined;
  /** Is set if the module of an isolated handler has set up Sentry. */
  sentryOfChild: SentrySink | undefined;
  listItems: (step: string, pageToken: string) => Promise<ListItemsResponse> = () =>
    Promise.reject(new TypeError("items: the execution does not come from a worker; in a test, use the server of /testing"));
  /** Is set by the first durable call. */
  journal: J | undefined;
  /** Is set while a worker runs the handler. */
  newJournal: (() => J) | undefined;
  /** Is unset on a platform other than Node.js. */
  scope: HandlerScope | undefined;
  /** Ends the call of the handler with an error, without waiting for it. */
  abandonHandler: (error: Error) => void = () => {};
  /** The worker's options. */
  lingerMs = 0;
  stuckAfterMs: number | undefined;
  /** Is set by a test, to end the attempt before each new outcome of a durable call. */
  forcesReplay = false;
  /** The step whose failure has ended the handler, if a requeue may call it again. */
  failedStep: string | undefined;
  /** The positions of the unfinished children that a successful handler has begun to wait for. */
  lostChildren: number[] | undefined;
  /** How many of the earlier attempts do not count towards the limit. */
  uncountedAttempts: number;
  /** When half of the lease may have passed, on the clock of performance.now. From then on, no work begins without a heartbeat. */
  confirmAfter = 0;

  constructor(execution: E, lease: Lease, log: AttemptLog) {
    this.execution = execution;
    this.lease = lease;
    this.id = lease.executionId;
    this.attempt = lease.attempt;
    this.token = lease.leaseToken;
    this.leaseMs = Math.max(1000, lease.leaseLength ? durationMs(lease.leaseLength) : 0);
    this.uncountedAttempts = lease.uncountedAttempts;
    this.log = log[linesKey];
    this.timeoutAt = lease.attemptTimeout && performance.now() + durationMs(lease.attemptTimeout);
  }

  /** Identifies the attempt in the worker's log. */
  get logFields(): { execution: string; attempt: number; job: string; task: string } {
    const { headers, step } = this.execution;
    return { execution: this.id, attempt: this.attempt, job: this.lease.jobId, task: headers.handler || (step ?? "") };
  }

  get isPrefetched(): boolean {
    return this.startBy < Infinity;
  }

  markPrefetched(startBy: number): void {
    this.startBy = startBy;
    this.timeoutAt = undefined;
  }

  get needsConfirmation(): boolean {
    return performance.now() >= this.confirmAfter;
  }

  get isSuspended(): boolean {
    return this.journal?.calls.isSuspended ?? false;
  }

  /** A change to the journal makes this attempt the first that counts. */
  noteProgress(): void {
    this.uncountedAttempts = this.attempt - 1;
  }

  openJournal(): J | undefined {
    return (this.journal ??= this.newJournal?.());
  }
}
