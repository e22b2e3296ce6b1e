/** The attempts of one run of a worker that are idle, but keep their slots in case their wait is short. */
export class Lingering {
  readonly #polls = new Set<AbortController>();

  /** `isAllowed` reports whether the worker can spare slots. */
  constructor(private readonly isAllowed: () => boolean) {}

  /** Registers a poll, which is aborted as soon as slots are needed. */
  add(poll: AbortController): void {
    this.#polls.add(poll);
    this.review();
  }

  remove(poll: AbortController): void {
    this.#polls.delete(poll);
  }

  /** Ends all the polls if slots are needed. Ending only one would make a busy worker claim its jobs one at a time. */
  review(): void {
    if (this.#polls.size > 0 && !this.isAllowed()) {
      this.#polls.forEach((poll) => poll.abort());
      this.#polls.clear();
    }
  }
}
