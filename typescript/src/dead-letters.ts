import type { Delivery } from "./delivery.js";
import { ExecutionState } from "./gen/carillon/v1/execution_pb.js";
import type { CompleteItem } from "./gen/carillon/v1/worker_service_pb.js";
import type { Logger } from "./platform.js";
import { hasSentry, sendToSentry, type FinalFailure, type SentrySink } from "./sentry.js";
import { sleep } from "./time.js";
import { warnOfUsage } from "./usage.js";

/** Sentry drops the events that exceed its buffer, so they are handed over in batches. */
const batchSize = 20;
const maxPending = 1000;
/** How long the end of a run waits for its events. */
const closeMs = 5000;

/** Sends Sentry one event for each attempt of a run that makes a dead letter. */
export class DeadLetters {
  readonly #logger: Logger;
  readonly #reported = new WeakSet<Delivery>();
  readonly #pending: { sink: SentrySink; failure: FinalFailure }[] = [];
  #sending: Promise<void> | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Takes the end of an attempt: its outcome, if it has one, and the execution's new state, if the server has reported that. */
  ended(e: Delivery, item?: CompleteItem, state?: ExecutionState): void {
    const isDead = state === undefined ? isPresumedDead(e, item) : state === ExecutionState.DEAD;
    const sink = isDead && (hasSentry() ? sendToSentry : e.sentryOfChild);
    if (!sink || this.#reported.has(e)) {
      return;
    }
    this.#reported.add(e);
    if (this.#pending.length >= maxPending) {
      warnOfUsage(this.#logger, `dropping events for Sentry, because ${maxPending} are waiting to be sent`);
      return;
    }
    this.#pending.push({ sink, failure: failureOf(e, item) });
    this.#sending ??= this.#send();
  }

  /** Waits briefly for the events that have not been sent. */
  async close(): Promise<void> {
    if (this.#sending) {
      const sent = new AbortController();
      await Promise.race([this.#sending, sleep(closeMs, sent.signal)]);
      sent.abort();
    }
  }

  async #send(): Promise<void> {
    while (this.#pending.length > 0) {
      const { sink } = this.#pending[0]!;
      const end = this.#pending.findIndex((event, i) => i === batchSize || event.sink !== sink);
      const failures = this.#pending.splice(0, end < 0 ? batchSize : end).map(({ failure }) => failure);
      await sink(failures).catch((error: unknown) => this.#logger.warn("cannot send events to Sentry", { error }));
    }
    this.#sending = undefined;
  }
}

/** Decides for an attempt that the server has ended by itself, as at a timeout, or whose outcome the lease thread has delivered. */
function isPresumedDead({ failure, lease, uncountedAttempts, guard }: Delivery, item: CompleteItem | undefined): boolean {
  if (failure === undefined || failure.interruption?.why === "cancelled") {
    return false;
  }
  const isLast = lease.atMostOnce || lease.attempt - uncountedAttempts >= lease.maxAttempts;
  if (failure.interruption?.why === "lost") {
    return isLast;
  }
  const failed = item?.outcome.case === "failed" ? item.outcome.value : undefined;
  return failed !== undefined && !failed.waitForUpgrade && (isLast || (failed.nonRetryable && guard.isSettled));
}

function failureOf(e: Delivery, item: CompleteItem | undefined): FinalFailure {
  const { execution, attempt, job, task } = e.logFields;
  const { queue, tenant, headers } = e.lease;
  const values = { task, queue, tenant, job_id: job, execution_id: execution, attempt };
  const tags = Object.entries(values).map(([name, value]) => [`carillon.${name}`, String(value)]);
  const error = e.failure?.error ?? new Error(item?.outcome.case === "failed" ? item.outcome.value.error : "the job became a dead letter");
  const { traceparent, tracestate } = headers;
  return { error, tags: Object.fromEntries(tags) as FinalFailure["tags"], trace: { traceparent, tracestate }, scopes: e.sentryScopes };
}
