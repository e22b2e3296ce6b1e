/** One timer for many deadlines. It is never postponed, so a deadline that is met costs no timer, and its owner may find nothing due. */
export class Alarm {
  readonly #ring: () => void;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #at = Infinity;

  /** `ring` must set the alarm again for the deadlines that are left. */
  constructor(ring: () => void) {
    this.#ring = () => {
      this.#at = Infinity;
      ring();
    };
  }

  /** Makes the alarm ring by a time on the clock of performance.now. */
  ringBy(at: number): void {
    if (at < this.#at) {
      clearTimeout(this.#timer);
      this.#at = at;
      this.#timer = setTimeout(this.#ring, Math.max(0, Math.ceil(at - performance.now())));
    }
  }

  /** Silences it permanently. */
  stop(): void {
    clearTimeout(this.#timer);
    this.#at = -Infinity;
  }
}
