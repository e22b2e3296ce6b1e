import { create, toBinary } from "@bufbuild/protobuf";
import { Interrupted, NonRetryable } from "../attempt-errors.js";
import type { Beats } from "../beats.js";
import { CarillonError, Code, mayRepeat, NeedsNewerServer } from "../errors.js";
import type { ExecutionDelivery } from "../execution.js";
import { RecordJournalItemSchema, type RecordJournalItem } from "../gen/carillon/v1/journal_service_pb.js";
import { backoff, durationFromMs, onAbort, sleep } from "../time.js";
import type { Lingering } from "./lingering.js";
import type { JournalSender } from "./sender.js";
import type { JournalStore, NewEntry, Poll, Snapshot } from "./store.js";

/** How long an interrupted attempt keeps retrying, so that a worker can stop during an outage. */
const interruptedRetryMs = 10_000;
/** How much longer than its wait a linger may take. */
const lingerMarginMs = 1000;
/** The pause after a poll that has returned early without news. */
const emptyPollMs = 50;
/** The state machine level from which the server stores the copy of a caught error. */
const errorCopyLevel = 6;

/** What the stores of one run of a worker share. */
export interface StoreContext {
  sender: JournalSender;
  beats: Beats;
  lingering: Lingering;
  runEnded: AbortSignal;
  interrupt: (e: ExecutionDelivery, reason: Interrupted) => void;
  noticeStopSignal: (e: ExecutionDelivery, error: unknown) => Promise<void>;
}

/** Makes the journal calls of one attempt. */
export class ServerStore implements JournalStore {
  #longPoll: AbortController | undefined;
  #confirming: Promise<void> | undefined;

  constructor(
    private readonly e: ExecutionDelivery,
    private readonly run: StoreContext,
  ) {}

  async load(): Promise<Snapshot> {
    const { id, token: leaseToken, control } = this.e;
    const loadPage = (pageToken: string) =>
      this.#retry("load the journal", () => {
        const request = { id, leaseToken, pageToken, understandsFailures: true };
        return this.run.sender.journals.loadJournal(request, { signal: control.signal }).catch(this.#throwIfInterrupted);
      });
    let page = await loadPage("");
    const { entries, status } = page;
    while (page.nextPageToken) {
      page = await loadPage(page.nextPageToken);
      entries.push(...page.entries);
    }
    // A later page may have a child that ended after a cancellation.
    return { entries, status: { ...status!, cancellation: page.status!.cancellation } };
  }

  async record(name: string, entry: NewEntry): Promise<Snapshot> {
    if (entry.case === "failure" && entry.value.details?.length && this.e.lease.level < errorCopyLevel) {
      throw new NeedsNewerServer(`to catch the error of the durable step "${name}", finish the upgrade of all nodes to version 0.6.0`);
    }
    const hadRoom = entry.case === "run" || entry.case === "failure";
    const withKeyScope = entry.case === "child";
    const action = entry.case === "interruption" ? "record the calls that the cancellation interrupts" : `record durable step "${name}"`;
    let item: RecordJournalItem;
    let bytes: number;
    try {
      const lease = { executionId: this.e.id, leaseToken: this.e.token };
      item = create(RecordJournalItemSchema, { ...lease, name, entry, hadRoom, withKeyScope, recordsFailures: true });
      bytes = toBinary(RecordJournalItemSchema, item).length;
    } catch (cause) {
      throw new NonRetryable(`cannot ${action}`, { cause });
    }
    return this.#retry(action, async () => {
      const { entry: stored, status, duplicate, leaseLost, error } = await this.run.sender.write(item, bytes);
      if (leaseLost || error) {
        throw leaseLost ? new Interrupted("lost") : CarillonError.fromItem(error!);
      }
      const result = item.entry.case === "run" && !duplicate ? item.entry.value.result : stored!.result;
      return { entries: [{ ...stored!, result }], status: status! };
    });
  }

  async poll(poll: Poll): Promise<Snapshot | undefined> {
    const control = new AbortController();
    if (poll.waitMs > 0) {
      this.endPoll();
      this.#longPoll = control;
    }
    if (poll.isLinger) {
      this.run.lingering.add(control);
    }
    const stopListening = onAbort(this.e.control.signal, () => control.abort());
    try {
      return await this.#retry("wait for durable calls", () => this.#awaitJournal(poll, control.signal));
    } finally {
      stopListening();
      this.run.lingering.remove(control);
    }
  }

  async #awaitJournal(poll: Poll, signal: AbortSignal): Promise<Snapshot | undefined> {
    const { names, waitMs, isLinger, knowsCancellation, watchesMustSuspend } = poll;
    const endsAt = performance.now() + waitMs;
    const wait = waitMs > 0 ? durationFromMs(waitMs) : undefined;
    const request = { id: this.e.id, leaseToken: this.e.token, names, wait, knowsCancellation, watchesMustSuspend };
    const options = { signal, timeoutMs: isLinger ? Math.ceil(waitMs) + lingerMarginMs : undefined };
    try {
      this.e.control.signal.throwIfAborted();
      signal.throwIfAborted();
      const { entries, status } = await this.run.sender.journals.awaitJournal(request, options).catch(this.#throwIfInterrupted);
      if (entries.length === 0 && (knowsCancellation || !status!.cancellation)) {
        await sleep(Math.min(emptyPollMs, endsAt - performance.now()), signal);
      }
      return { entries, status: status! };
    } catch (error) {
      // A suspension does what a linger would have done.
      if (!(error instanceof Interrupted) && (signal.aborted || isLinger)) {
        return undefined;
      }
      throw error;
    }
  }

  endPoll(): void {
    this.#longPoll?.abort();
  }

  /** Heartbeats may have failed, or the lease thread may have sent them while the event loop was blocked. Only the server knows. */
  confirmLease(): Promise<void> {
    const isCurrent = () => !this.e.needsConfirmation;
    const renew = async () => {
      const { signal } = this.e.control;
      for (let tries = 1; !isCurrent(); tries++) {
        const failed = await this.run.beats.beat([this.e]);
        if (!isCurrent()) {
          await sleep(backoff(tries, failed?.retryAfterMs), signal);
        }
        signal.throwIfAborted();
      }
    };
    return isCurrent() ? Promise.resolve() : (this.#confirming ??= renew().finally(() => (this.#confirming = undefined)));
  }

  noticeStopSignal(error: unknown): Promise<void> {
    return this.run.noticeStopSignal(this.e, error);
  }

  readonly #throwIfInterrupted = (error: CarillonError): never => {
    this.e.control.signal.throwIfAborted();
    throw error.code === Code.FailedPrecondition && error.answered ? new Interrupted("lost") : error;
  };

  async #retry<T>(action: string, call: () => Promise<T>): Promise<T> {
    let deadline = Infinity;
    for (let tries = 1; ; tries++) {
      const began = performance.now();
      try {
        return await call();
      } catch (error) {
        if (error instanceof Interrupted) {
          this.run.interrupt(this.e, error);
          throw error;
        }
        const cause = CarillonError.from(error);
        deadline = this.e.control.signal.aborted ? Math.min(deadline, began + interruptedRetryMs) : deadline;
        const isTransient = mayRepeat(cause, true) || cause.retryAfterMs !== undefined;
        if (!isTransient || performance.now() > deadline || !(await sleep(backoff(tries, cause.retryAfterMs), this.run.runEnded))) {
          throw new (cause.code === Code.InvalidArgument ? NonRetryable : Error)(`cannot ${action}: ${cause.message}`);
        }
      }
    }
  }
}
