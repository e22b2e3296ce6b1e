const minDelayMs = 1000;
const maxDelayMs = 300_000;
const resetMs = 30_000;

/**
 * Spaces the searches for a node. They recur if it has no address in the list, if it keeps failing calls, or if the addresses are load
 * balancers. The delay doubles from minDelayMs to maxDelayMs, and is reset when no search was needed for resetMs after its end.
 */
export class Pacing {
  #next = -Infinity;
  #delayMs = 0;
  #isRunning = false;

  get isDue(): boolean {
    return performance.now() >= this.#next;
  }

  backOff(): void {
    const now = performance.now();
    this.#delayMs = now - this.#next > resetMs ? minDelayMs : Math.min(2 * this.#delayMs, maxDelayMs);
    this.#next = now + this.#delayMs;
  }

  /** Runs a search in the background, unless one is running or it is too early. */
  start(search: () => Promise<unknown>): void {
    if (!this.#isRunning && this.isDue) {
      this.#isRunning = true;
      this.backOff();
      void search().finally(() => (this.#isRunning = false));
    }
  }
}
