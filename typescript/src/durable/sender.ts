import type { Carillon } from "../client.js";
import { CarillonError, isRefused } from "../errors.js";
import type { RecordJournalItem, RecordJournalResult } from "../gen/carillon/v1/journal_service_pb.js";

const maxItems = 1000;
const maxBytes = 3 << 20;
/** More than one, so that a single slow call does not delay every handler. */
const maxCalls = 2;
const timeoutMs = 20_000;

interface Write {
  item: RecordJournalItem;
  bytes: number;
  resolve: (result: RecordJournalResult) => void;
  reject: (error: unknown) => void;
}

/** Sends the journal writes of one run of a worker. Writes that arrive while calls are in progress share the next one. */
export class JournalSender {
  readonly #queue: Write[] = [];
  #calls = 0;

  constructor(
    readonly journals: Carillon["journals"],
    private readonly runEnded: AbortSignal,
  ) {}

  write(item: RecordJournalItem, bytes: number): Promise<RecordJournalResult> {
    return new Promise((resolve, reject) => {
      if (this.#queue.push({ item, bytes, resolve, reject }) === 1 && this.#calls < maxCalls) {
        void this.#drain();
      }
    });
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
      const { results } = await this.journals.recordJournal({ items }, { signal: this.runEnded, timeoutMs });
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
