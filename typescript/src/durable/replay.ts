import type { Delivery } from "../delivery.js";
import type { JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import type { Calls } from "./calls.js";
import type { Entries } from "./entries.js";
import type { Waiter } from "./waiter.js";

/** How long a replay waits for a recorded call if it sees nothing that could still make it. It does so once in an attempt. */
const graceMs = 250;

/** Compares an attempt's calls with those that earlier attempts have recorded. */
export class Replay {
  /** The names that this attempt's calls have used. */
  readonly usedNames = new Set<string>();
  /** How many of the loaded entries have been used or skipped. */
  #passed = 0;
  /** Is -Infinity once the time has run out. */
  #graceEndsAt: number | undefined;

  constructor(
    private readonly delivery: Delivery,
    private readonly calls: Calls,
    private readonly entries: Entries,
  ) {}

  /**
   * Reports whether an outcome may be released. An entry with a lower position was requested before that outcome in the first run. If it
   * has not been requested now, either new code has dropped it, or its branch is still in ordinary I/O and must not be overtaken.
   * The same goes for `interrupted`, which names a call that the outcome is for.
   */
  mayRelease(order: number, waiter: Waiter, interrupted?: string): boolean {
    const missing = this.#firstUnusedBefore(order)?.name ?? interrupted;
    if (missing === undefined) {
      this.#graceEndsAt = this.#graceEndsAt === -Infinity ? -Infinity : undefined;
      return true;
    }
    if (waiter.waitsForOrdinaryWork(missing)) {
      return false;
    }
    this.#graceEndsAt ??= performance.now() + graceMs;
    const leftMs = this.#graceEndsAt - performance.now();
    if (leftMs > 0) {
      waiter.wakeIn(leftMs);
      return false;
    }
    this.#graceEndsAt = -Infinity;
    this.checkDeterminism();
    while (this.#firstUnusedBefore(order)) {
      this.#passed++;
    }
    return !this.calls.halted;
  }

  /** In a test that forces replays, fails the attempt if it has left out a recorded call. The handler must be unable to go on. */
  checkDeterminism(): void {
    const missing = this.delivery.forcesReplay ? this.#firstUnusedBefore(Infinity) : undefined;
    if (missing) {
      this.calls.refuse(
        `the handler is not deterministic: an earlier attempt made the durable call "${missing.name}" at this point, and the replay did ` +
          "not; use execution.run for everything that can differ, such as the time or a query",
      );
    }
  }

  /** Returns the recorded entries that this attempt has not asked for. */
  unused(): JournalEntry[] {
    return this.entries.loaded.filter(({ name }) => !this.usedNames.has(name));
  }

  #firstUnusedBefore(order: number): JournalEntry | undefined {
    const { loaded } = this.entries;
    while (this.#passed < loaded.length && this.usedNames.has(loaded[this.#passed]!.name)) {
      this.#passed++;
    }
    const first = loaded[this.#passed];
    return first && first.position < order ? first : undefined;
  }
}
