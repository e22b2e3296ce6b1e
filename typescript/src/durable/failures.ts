import { JournalState, type JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import { causesAndMembers } from "../outcome.js";
import { build } from "./copies.js";
import { detailsOf, withSuffix } from "./step-error.js";
import { StepFailed } from "./types.js";

/** Tracks the errors that an attempt's steps have thrown, and whether the handler has made another call since. */
export class Failures {
  /** The errors of steps without a policy that earlier attempts have recorded. */
  readonly replayed: unknown[] = [];
  /** The names of the steps that have failed since the latest call, by their errors. */
  readonly #latest = new Map<unknown, string>();
  readonly #failedTries = new Map<string, number>();

  /** Returns the name of a call's entry. Each further try of a step without a policy has its own. */
  noteCall(step: string): string {
    this.#latest.clear();
    const tries = this.#failedTries.get(step);
    return tries ? withSuffix(step, ` (try ${tries + 1})`) : step;
  }

  noteFailedTry(step: string, name: string, error: unknown): void {
    this.#failedTries.set(step, (this.#failedTries.get(step) ?? 0) + 1);
    this.#latest.set(error, name);
  }

  throwIfFailed(step: string, entry: JournalEntry, lacksPolicy: boolean): void {
    if (entry.state !== JournalState.FAILED) {
      return;
    }
    const { name, error, errorType, failures: attempts, timedOut } = entry;
    const details = detailsOf(entry);
    const description = lacksPolicy ? details?.javascript : undefined;
    const failure = description ? build(description) : new StepFailed({ step: name, error, errorType, attempts, timedOut });
    this.#latest.set(failure, name);
    if (details) {
      this.noteFailedTry(step, name, failure);
      this.replayed.push(failure);
    }
    throw failure;
  }

  /** Returns the step whose failure the handler has thrown, unless it has made another call since. */
  unhandledStep(error: unknown): string | undefined {
    return causesAndMembers(error)
      .map((one) => this.#latest.get(one))
      .find(Boolean);
  }
}
