import type { Calls } from "./calls.js";
import type { Entries } from "./entries.js";
import { Guesses, noteFor } from "./guesses.js";
import type { Replay } from "./replay.js";
import type { Request } from "./request.js";
import type { StepError } from "./step-error.js";
import type { NewEntry } from "./store.js";
import type { Waiter } from "./waiter.js";

/** The distance between unrecorded errors, more of which fit between two orders than into a journal. */
const orderStep = 1 / 4096;

/**
 * Decides what must happen between a failure and the handler's next call.
 *
 * The error of a step without a policy is not recorded at once, because the job's next attempt must call the function again if the handler
 * does not catch it. Once it has been read, it is recorded before any later call begins, with its place among the outcomes.
 *
 * After any failure, no step or child begins until the steps that were in progress have ended, so that a compensation cannot overtake what
 * it undoes. A call that directly follows a success is a bystander. It waits too, because it may follow `Promise.allSettled`. The
 * bystanders then begin first, and the other calls also wait for their steps.
 */
export class Gates {
  /** Whether the handler has thrown, although its middleware may still be running. */
  hasHandlerFailed = false;
  /** Whether the code that is running has been resumed by an outcome that has nothing to do with a failure. */
  isBystanderRunning = false;
  /** The errors that the handler has received, and whose writes have not begun. */
  readonly unrecorded = new Set<StepError>();
  /** The same after their writes have begun. */
  readonly recorded: StepError[] = [];
  readonly #guesses: Guesses;
  /** The steps that were in progress at the latest failure, as long as any of them still is. */
  #earlierSteps = new Set<Request>();
  #isDeferring = false;
  #writes = 0;
  #lastOrder = 0;

  constructor(
    private readonly calls: Calls,
    private readonly entries: Entries,
    private readonly replay: Replay,
    private readonly waiter: Waiter,
    private readonly wake: () => void,
  ) {
    this.#guesses = new Guesses(entries, replay);
  }

  get isWriting(): boolean {
    return this.#writes > 0;
  }

  /** Returns the order of an error that comes after the given one, and after all earlier errors. */
  orderAfter(order: number): number {
    return (this.#lastOrder = Math.max(order, this.#lastOrder) + orderStep);
  }

  admit(request: Request): void {
    request.follows = [...this.unrecorded].filter(({ copy }) => !this.calls.isUnread(copy));
    request.isBystander = this.isBystanderRunning;
    request.followsFailure = this.#isDeferring && !request.isBystander;
  }

  /** Reports whether a request without an entry must wait for `open`. */
  stops(request: Request): boolean {
    const isDeferred = (request.followsFailure || this.#earlierSteps.size > 0) && !request.isWait;
    const hasDueErrors = this.isWriting || request.follows.some((error) => this.unrecorded.has(error));
    return isDeferred || hasDueErrors || this.#guesses.errors.length > 0 || this.#guesses.suspectsFor(request).length > 0;
  }

  noteReleased(request: Request, others: Iterable<Request>): void {
    this.#confirmGuesses([request]);
    if (request.hasFailed) {
      this.#isDeferring = true;
      this.#earlierSteps = new Set([...others].filter(({ demand, isWithheld }) => demand.kind === "step" && !isWithheld));
    }
    this.isBystanderRunning = !request.hasFailed && !request.followsFailure && !(this.#isDeferring && this.calls.hasUnnoticedError);
    if (request.stepError) {
      this.unrecorded.add(request.stepError);
    }
  }

  /**
   * Is called when no outcome is left to release, with those of the requests that a cancellation does not hold. It returns the ones that
   * may begin, or undefined if the attempt must do nothing else for now.
   */
  open(requests: Request[], unheld: Request[], receivedOrder: number): Request[] | undefined {
    const withheld = requests.filter(({ isWithheld, isBystander }) => isWithheld && !(isBystander && this.hasHandlerFailed));
    if (this.#settleGuesses(requests, withheld, receivedOrder)) {
      return undefined;
    }
    const reacting = withheld.filter(({ follows }) => follows.some((error) => this.unrecorded.has(error)));
    if (reacting.length > 0 && reacting.every(({ isBystander }) => isBystander) && this.waiter.waitsForShortWork()) {
      return undefined; // The error may be on its way out of the handler.
    }
    this.#record(reacting.flatMap(({ follows }) => follows));
    if (this.isWriting) {
      return undefined;
    }
    if (!unheld.some((request) => this.#earlierSteps.has(request))) {
      this.#earlierSteps.clear();
    }
    const isInProgress = (request: Request) => !request.isWithheld || (!request.followsFailure && withheld.includes(request));
    if (!unheld.some((request) => request.demand.kind === "step" && isInProgress(request))) {
      this.#isDeferring = false;
      requests.forEach((request) => (request.followsFailure = false));
    }
    return withheld.filter((request) => unheld.includes(request) && !this.stops(request));
  }

  /** Records the errors that the handler has caught, or fails the attempt with one that it has not noticed. Reports whether it is done. */
  prepareSuspension(): boolean {
    const unnoticed = [...this.unrecorded].find(({ copy }) => this.calls.isUnnoticed(copy));
    if (unnoticed) {
      this.calls.halt(unnoticed.copy instanceof Error ? unnoticed.copy : unnoticed);
    } else {
      this.#record([...this.unrecorded]);
    }
    return !unnoticed && !this.isWriting;
  }

  /** Is called when the handler has ended. */
  close(hasReturned: boolean): void {
    if (this.#guesses.errors.length > 0) {
      this.#refuteGuesses();
    } else if (hasReturned) {
      this.#record([...this.unrecorded]);
    }
  }

  /** Makes, confirms or refutes guesses. It reports whether no withheld request may begin yet. */
  #settleGuesses(requests: Request[], withheld: Request[], receivedOrder: number): boolean {
    this.#confirmGuesses(requests);
    const doubtful = withheld.filter((request) => this.#guesses.suspectsFor(request).length > 0);
    if (doubtful.length === 0 && this.#guesses.errors.length === 0) {
      return false;
    }
    if (requests.length === 0 || !this.replay.mayRelease(Infinity, this.waiter)) {
      return true;
    }
    if (doubtful.length === 0 || !this.#guesses.mayGuess) {
      this.#refuteGuesses();
      return true;
    }
    for (const request of doubtful) {
      request.isWithheld = false;
      request.fail(this.#guesses.make(request), this.orderAfter(receivedOrder));
    }
    this.wake();
    return true;
  }

  #confirmGuesses(requests: Request[]): void {
    if (this.#guesses.areConfirmedBy(requests)) {
      this.#record(this.#guesses.take());
    }
  }

  #refuteGuesses(): void {
    const doubt = this.#guesses.doubt();
    const notes = this.#guesses.take().map(({ step }) => noteFor(step));
    if (doubt === undefined) {
      notes.forEach((note) => this.#write(note, { case: "run", value: {} }));
      this.calls.suspend({ awaits: notes, awaitsAll: false, receivedOrder: 0 }, notes[0]!);
    } else {
      this.calls.refuse(doubt);
    }
  }

  #record(errors: StepError[]): void {
    for (const error of errors.filter((one) => this.unrecorded.delete(one))) {
      this.recorded.push(error);
      this.#write(error.step, error.entry());
    }
  }

  #write(name: string, entry: NewEntry): void {
    this.#writes++;
    const written = this.entries.record(name, entry).catch((error: Error) => this.calls.halt(error));
    this.calls.track(
      written.then(() => {
        this.#writes--;
        this.wake();
      }),
    );
  }
}
