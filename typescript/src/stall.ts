/** How long a part stays overdue before it counts as stalled. After a block of the event loop, it needs a moment to catch up. */
const confirmMs = 10_000;

/** Detects a part of a worker that has stopped making progress. It uses no timer. */
export class StallDetector {
  #dueAt = Infinity;
  #noticedAt: number | undefined;

  /** Notes progress, and when the next is due. */
  expectWithin(ms: number): void {
    this.#dueAt = performance.now() + ms;
    this.#noticedAt = undefined;
  }

  isStalled(): boolean {
    const now = performance.now();
    if (now < this.#dueAt) {
      return false;
    }
    this.#noticedAt ??= now;
    return now - this.#noticedAt >= confirmMs;
  }
}
