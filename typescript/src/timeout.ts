/** The longest delay that `setTimeout` accepts, about 25 days. */
export const maxTimerMs = 2 ** 31 - 1;

/** By default, a handler is stuck this long after its timeout, and this long after a cancellation or a lost lease. */
export const stuckAfterTimeoutMs = 10_000;
export const stuckAfterLossMs = 300_000;

/** A timer of any length that can be paused. */
export class Countdown {
  readonly #expire: () => void;
  #leftMs: number;
  #since = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(ms: number, expire: () => void) {
    this.#leftMs = ms;
    this.#expire = expire;
    this.resume();
  }

  pause(): void {
    if (this.#timer !== undefined) {
      clearTimeout(this.#timer);
      this.#timer = undefined;
      this.#leftMs -= performance.now() - this.#since;
    }
  }

  resume(): void {
    if (this.#timer === undefined && this.#leftMs < Infinity) {
      this.#since = performance.now();
      this.#timer = setTimeout(() => this.#fire(), Math.max(0, Math.min(Math.ceil(this.#leftMs), maxTimerMs)));
    }
  }

  stop(): void {
    this.pause();
    this.#leftMs = Infinity;
  }

  #fire(): void {
    if (this.#leftMs > maxTimerMs) {
      this.pause();
      this.resume();
    } else {
      this.stop();
      this.#expire();
    }
  }
}
