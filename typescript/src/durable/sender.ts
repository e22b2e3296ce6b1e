import { create, toBinary } from "@bufbuild/protobuf";
import { serviceOf, type Carillon } from "../client.js";
import type { Delivery } from "../delivery.js";
import { CarillonError, Code, isRefused, mayRepeat } from "../errors.js";
import { Interrupted, NonRetryable } from "../execution.js";
import { RecordJournalItemSchema } from "../gen/carillon/v1/journal_service_pb.js";
import type { JournalEntry, RecordJournalItem, RecordJournalResult } from "../gen/carillon/v1/journal_service_pb.js";
import { backoff, sleep } from "../time.js";
import type { JournalStore } from "./journal.js";

const maxItems = 1000;
const maxBytes = 3 << 20;
/** More than one, so that a single slow call does not delay every handler. */
const maxCalls = 2;
const timeoutMs = 20_000;
/** How long an interrupted attempt keeps retrying, so that a worker can stop during an outage. */
const interruptedRetryMs = 10_000;

interface Write {
  item: RecordJournalItem;
  bytes: number;
  resolve: (result: RecordJournalResult) => void;
  reject: (error: unknown) => void;
}

/** Makes the journal calls of one run of a worker. Writes that arrive while calls are in progress share the next one. */
export class JournalSender {
  readonly #queue: Write[] = [];
  #calls = 0;

  constructor(
    private readonly carillon: Carillon,
    private readonly runEnded: AbortSignal,
    private readonly interrupt: (e: Delivery, reason: Interrupted) => void,
  ) {}

  get #journals(): Carillon["journals"] {
    return serviceOf(this.carillon, "journals");
  }

  storeFor(e: Delivery): JournalStore {
    return {
      load: () => this.#load(e),
      record: (name, entry) => {
        const item = create(RecordJournalItemSchema, { executionId: e.id, leaseToken: e.token, name, entry });
        const bytes = toBinary(RecordJournalItemSchema, item).length;
        return this.#retry(e, `record durable step "${name}"`, () => this.#record(item, bytes));
      },
    };
  }

  async #load(e: Delivery): Promise<JournalEntry[]> {
    const entries: JournalEntry[] = [];
    let pageToken = "";
    const { signal } = e.control;
    const loadPage = () =>
      this.#journals.loadJournal({ id: e.id, leaseToken: e.token, pageToken }, { signal }).catch((error: CarillonError) => {
        signal.throwIfAborted();
        throw error.code === Code.FailedPrecondition ? new Interrupted("lost") : error;
      });
    do {
      const page = await this.#retry(e, "load the journal", loadPage);
      entries.push(...page.entries);
      pageToken = page.nextPageToken;
    } while (pageToken);
    return entries;
  }

  async #record(item: RecordJournalItem, bytes: number): Promise<JournalEntry> {
    const { entry, duplicate, leaseLost, error } = await new Promise<RecordJournalResult>((resolve, reject) => {
      if (this.#queue.push({ item, bytes, resolve, reject }) === 1 && this.#calls < maxCalls) {
        void this.#drain();
      }
    });
    if (leaseLost || error) {
      throw leaseLost ? new Interrupted("lost") : CarillonError.fromItem(error!);
    }
    return item.entry.case === "run" && !duplicate ? { ...entry!, result: item.entry.value.result } : entry!;
  }

  async #retry<T>(e: Delivery, action: string, call: () => Promise<T>): Promise<T> {
    let deadline = Infinity;
    for (let tries = 1; ; tries++) {
      const began = performance.now();
      try {
        return await call();
      } catch (error) {
        if (error instanceof Interrupted) {
          this.interrupt(e, error);
          throw error;
        }
        const cause = CarillonError.from(error);
        deadline = e.control.signal.aborted ? Math.min(deadline, began + interruptedRetryMs) : deadline;
        const isTransient = mayRepeat(cause, true) || cause.retryAfterMs !== undefined;
        if (!isTransient || performance.now() > deadline || !(await sleep(backoff(tries, cause.retryAfterMs), this.runEnded))) {
          throw new (cause.code === Code.InvalidArgument ? NonRetryable : Error)(`cannot ${action}: ${cause.message}`);
        }
      }
    }
  }

  async #drain(): Promise<void> {
    this.#calls++;
    await Promise.resolve(); // Writes that were begun together share a call.
    while (this.#queue.length > 0) {
      let total = 0;
      const end = this.#queue.findIndex(({ bytes }, i) => ((total += bytes) > maxBytes && i > 0) || i === maxItems);
      await this.#send(this.#queue.splice(0, end < 0 ? maxItems : end));
    }
    this.#calls--;
  }

  async #send(batch: Write[]): Promise<void> {
    try {
      const items = batch.map(({ item }) => item);
      const { results } = await this.#journals.recordJournal({ items }, { signal: this.runEnded, timeoutMs });
      batch.forEach(({ resolve }, i) => resolve(results[i]!));
    } catch (error) {
      if (batch.length > 1 && isRefused(CarillonError.from(error))) {
        // One handler's item must not fail the others.
        await this.#send(batch.slice(0, batch.length >> 1));
        await this.#send(batch.slice(batch.length >> 1));
      } else {
        batch.forEach(({ reject }) => reject(error));
      }
    }
  }
}
