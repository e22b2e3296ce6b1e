import { JournalState, type JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import { causesAndMembers } from "../outcome.js";
import type { Calls } from "./calls.js";
import { StepFailed } from "./types.js";

/** Tracks the errors that an attempt's steps have thrown, and whether the handler has made another call since. */
export class Failures {
  /** The recorded failures since the latest call. */
  readonly #latest = new Map<unknown, JournalEntry>();
  /** The steps whose error was not recorded, each with the call that came next, if any has. */
  readonly #unrecorded = new Map<string, string | undefined>();

  constructor(private readonly calls: Calls) {}

  throwIfFailed(step: string, entry: JournalEntry): void {
    if (entry.state === JournalState.FAILED) {
      const { error, errorType, failures: attempts, timedOut } = entry;
      const failure = new StepFailed({ step, error, errorType, attempts, timedOut });
      this.#latest.set(failure, entry);
      throw failure;
    }
  }

  noteUnrecorded(name: string): void {
    this.#unrecorded.set(name, undefined);
  }

  noteCall(name: string): void {
    this.#latest.clear();
    this.#warnOfRepetition(name);
    this.#unrecorded.delete(name);
    this.#unrecorded.forEach((next, failed) => this.#unrecorded.set(failed, next ?? name));
  }

  /** Warns of the steps that the next attempt will call again, although the handler has acted on their failure. */
  warnOfRepetitions(): void {
    this.#unrecorded.forEach((_, name) => this.#warnOfRepetition(name));
  }

  #warnOfRepetition(name: string): void {
    const next = this.#unrecorded.get(name);
    if (next !== undefined) {
      this.calls.warn(
        `durable step "${name}" runs again although the handler caught its error and went on to "${next}"; ` +
          "give the step a policy, such as { maxAttempts: 3 }, so that its failure is recorded",
      );
    }
  }

  /** Returns the step whose failure the handler has thrown, unless this attempt or an earlier one may have compensated for it. */
  unhandledStep(error: unknown, unused: JournalEntry[]): string | undefined {
    const failed = causesAndMembers(error).map((one) => this.#latest.get(one)).find(Boolean);
    return failed && unused.every(({ position }) => position < failed.finishOrder) ? failed.name : undefined;
  }
}
