import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { Delivery } from "../delivery.js";
import { JournalKind, JournalState, type JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import { detailsOf } from "./step-error.js";
import type { JournalStore, NewEntry, Poll, Snapshot } from "./store.js";

/** How many entries fit into an empty journal. */
const maxEntries = 2000;

const isTimed = ({ kind }: JournalEntry) => kind === JournalKind.SLEEP || kind === JournalKind.WAIT;

/**
 * An attempt's copy of its journal, which it reads and writes through this class.
 *
 * The server numbers every addition and every finish. A pending entry may have finished without this copy's knowledge, but only with a
 * number that no response has accounted for.
 */
export class Entries {
  /** The entries that earlier attempts have recorded, by position. */
  loaded: JournalEntry[] = [];
  /** Those of them that an SDK up to 0.5.0 has added. */
  old: JournalEntry[] = [];
  /** The last number that the journal had when it was loaded. */
  loadedOrder = 0;
  cancellation: JournalEntry | undefined;
  /** The cancellation with the names of its calls, once those are recorded. */
  interruption: JournalEntry | undefined;
  readonly #delivery: Delivery;
  readonly #store: JournalStore;
  readonly #byName = new Map<string, JournalEntry>();
  readonly #seenOrders = new Set<number>();
  /** For each unfinished entry, a number up to which it is known not to have finished. */
  readonly #pendingUpTo = new Map<string, number>();
  /** The loaded sleeps and waits that may have ended, which the server finishes only when it is asked for them. */
  readonly #unpolled = new Set<string>();
  readonly #recording = new Set<string>();
  /** The names that will need an entry when their function or their write has ended. */
  readonly #reserved = new Set<string>();
  #status = { lastOrder: 0, freeEntries: maxEntries, freeBytes: Infinity, mustSuspend: false };
  /** The server's time minus performance.now. The response's delay makes it too small rather than too large. */
  #clockOffsetMs = 0;

  constructor(delivery: Delivery, store: JournalStore) {
    this.#delivery = delivery;
    this.#store = store;
  }

  get(name: string): JournalEntry | undefined {
    return this.#byName.get(name);
  }

  get lastOrder(): number {
    return this.#status.lastOrder;
  }

  /** Whether a failed child has been requeued, so that only a replay can receive its outcome. */
  get mustSuspend(): boolean {
    return this.#status.mustSuspend;
  }

  async load(): Promise<void> {
    if (this.#delivery.lease.hasJournal) {
      const { entries, status } = await this.#store.load();
      this.loadedOrder = status.lastOrder;
      this.#merge({ entries, status });
      this.loaded = [...this.#byName.values()].sort((a, b) => a.position - b.position);
      this.old = this.loaded.filter(({ recordsFailures }) => !recordsFailures);
      this.loaded.filter((entry) => isTimed(entry) && entry.state === JournalState.PENDING).forEach(({ name }) => this.#unpolled.add(name));
    }
  }

  async record(name: string, entry: NewEntry): Promise<void> {
    if (!this.#byName.has(name)) {
      this.#reserved.add(name);
    }
    this.#recording.add(name);
    this.#pendingUpTo.set(name, this.lastOrder);
    try {
      this.#merge(await this.#store.record(name, entry));
      this.#delivery.noteProgress();
    } finally {
      this.#recording.delete(name);
      this.#reserved.delete(name);
    }
  }

  async recordInterruption(names: string[]): Promise<void> {
    this.#merge(await this.#store.record("", { case: "interruption", value: { names } }));
    this.#delivery.noteProgress();
  }

  /** Asks which of some entries have finished. It returns false if the poll was ended without a response. */
  async poll(poll: Pick<Poll, "names" | "waitMs" | "isLinger">): Promise<boolean> {
    const knowsCancellation = this.cancellation !== undefined;
    const snapshot = await this.#store.poll({ ...poll, knowsCancellation, watchesMustSuspend: !this.mustSuspend });
    if (snapshot === undefined) {
      return false;
    }
    for (const name of poll.names) {
      this.#unpolled.delete(name);
      this.#notePending(name, snapshot.status.lastOrder);
    }
    this.#merge(snapshot);
    if (snapshot.entries.some(isTimed)) {
      this.#delivery.noteProgress();
    }
    return true;
  }

  #merge({ entries, status }: Snapshot): void {
    for (const entry of entries.filter(({ name }) => !this.get(name)?.finishOrder)) {
      this.#seenOrders.add(entry.position).add(entry.finishOrder);
      if (entry.kind !== JournalKind.CANCELLATION) {
        const order = detailsOf(entry)?.order; // The handler received such an error before it was recorded.
        this.#byName.set(entry.name, order === undefined ? entry : { ...entry, position: order, finishOrder: order });
        this.#notePending(entry.name, status.lastOrder);
      } else if (entry.interrupted.length > 0) {
        this.interruption = entry;
      }
    }
    if (status.cancellation) {
      this.cancellation = status.cancellation;
      this.#seenOrders.add(status.cancellation.position);
    }
    if (status.lastOrder >= this.lastOrder) {
      this.#status = status;
      this.#clockOffsetMs = timestampMs(status.time!) - performance.now();
    }
  }

  #notePending(name: string, order: number): void {
    this.#pendingUpTo.set(name, Math.max(order, this.#pendingUpTo.get(name) ?? 0));
  }

  isRecording(name: string): boolean {
    return this.#recording.has(name);
  }

  /** Reports whether an entry that is unfinished in this copy may have finished with a number below `order`. */
  mayPrecede(name: string, order: number): boolean {
    const kind = this.get(name)?.kind ?? JournalKind.RUN;
    if (kind === JournalKind.RUN && !this.isRecording(name)) {
      return false; // Only a write of this attempt can finish it.
    }
    let upTo = this.#pendingUpTo.get(name)!;
    while (this.#seenOrders.has(upTo + 1)) {
      upTo++;
    }
    this.#pendingUpTo.set(name, upTo);
    return upTo + 1 < order;
  }

  /** Reports whether there is a reason to think that a pending entry has ended. */
  isStale(name: string): boolean {
    return this.#unpolled.has(name) || this.mayPrecede(name, this.lastOrder + 1);
  }

  /** Returns the time until an entry's deadline on the server's clock, or Infinity if it has none. */
  msUntilDeadline({ deadline }: JournalEntry): number {
    return deadline ? timestampMs(deadline) - this.#clockOffsetMs - performance.now() : Infinity;
  }

  /** Reserves the room for the outcome of a function, or returns the limit that the journal has reached. */
  reserve(name: string): string | undefined {
    const isNew = !this.#byName.has(name);
    if (isNew && this.#status.freeEntries <= this.#reserved.size) {
      return `${maxEntries} entries`;
    }
    if (this.#status.freeBytes <= 0) {
      return "8 MiB";
    }
    if (isNew) {
      this.#reserved.add(name);
    }
    return undefined;
  }

  unreserve(name: string): void {
    this.#reserved.delete(name);
  }
}
