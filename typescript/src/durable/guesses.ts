import { JournalKind, type JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import { answerInstanceof, lineageOf } from "./copies.js";
import type { Entries } from "./entries.js";
import type { Replay } from "./replay.js";
import type { Request } from "./request.js";
import { StepError, withSuffix } from "./step-error.js";

/** Ends a loop that retries a new step without a pause. */
const maxGuesses = 100;
const message = "an SDK up to 0.5.0 did not record this step's error";
/** What a handler can ask about an error without learning what kind of error a function has thrown. */
const neutralKeys = new Set<PropertyKey>([
  "cause",
  "stack",
  ...["Cancelled", "ChildFailed", "StepFailed", "Suspended"].map((name) => Symbol.for(`carillon.${name}`)),
]);

export const noteFor = (step: string) => withSuffix(step, " (added)");

/**
 * Replays the journals of SDKs up to 0.5.0, which did not record the failure of a step without a policy.
 *
 * If such a step has no entry, and the handler does not reach the entries that follow, then either the step failed and the handler went
 * on, or a deployment has added it. To find out, the step throws an error instead of calling its function. If the handler then reaches one
 * of those entries, the failure is recorded. Otherwise a note says that the step is new, and the next attempt calls its function.
 */
export class Guesses {
  /** Those that are neither confirmed nor refuted. */
  errors: StepError[] = [];
  #suspects: JournalEntry[] = [];
  /** A step whose error the handler has tested, so that another error might have led to the suspects. */
  #tested: string | undefined;

  constructor(
    private readonly entries: Entries,
    private readonly replay: Replay,
  ) {}

  /** Returns the entries of an old SDK that may be a reaction to an unrecorded failure of a step without an entry. */
  suspectsFor({ demand, name, receivedOrder }: Request): JournalEntry[] {
    if (!demand.lacksPolicy || this.entries.old.length === 0) {
      return [];
    }
    if (this.entries.get(noteFor(name))) {
      this.replay.usedNames.add(noteFor(name));
      return [];
    }
    return this.entries.old.filter((entry) => entry.position > receivedOrder && !this.replay.usedNames.has(entry.name));
  }

  get mayGuess(): boolean {
    return this.errors.length < maxGuesses;
  }

  /** Returns an error that is an instance of every class that the handler tests it for. */
  make(request: Request): StepError {
    const types = ["Error"];
    const error = new StepError(request.name, { types, properties: { message } }, { error: message });
    const isOpen = () => this.errors.includes(error);
    const note = (key: PropertyKey) => (this.#tested ??= isOpen() && !neutralKeys.has(key) ? request.name : undefined);
    const copy = new Proxy(error.copy as Error, {
      get: (target, key) => (note(key), Reflect.get(target, key) as unknown),
      has: (target, key) => (note(key), Reflect.has(target, key)),
    });
    answerInstanceof(copy, (type) => {
      if (isOpen() && type !== AggregateError) {
        note(type.name);
        types.unshift(...lineageOf(type.prototype));
      }
      return types.includes(type.name);
    });
    error.copy = copy;
    this.errors.push(error);
    this.#suspects.push(...this.suspectsFor(request));
    return error;
  }

  areConfirmedBy(requests: Request[]): boolean {
    return this.#suspects.some((entry) => requests.some(({ name }) => name === entry.name));
  }

  /** Returns why guesses that the handler has not confirmed may still be right, if so. */
  doubt(): string | undefined {
    const effect = this.#suspects.find(({ kind }) => kind === JournalKind.RUN || kind === JournalKind.CHILD);
    if (this.#tested === undefined || effect === undefined) {
      return undefined;
    }
    return (
      `durable step "${this.#tested}" was not run, because it may have failed under an SDK up to 0.5.0, which then ran ` +
      `"${effect.name}"; if a deployment has added the step, give it a policy and requeue the job`
    );
  }

  take(): StepError[] {
    this.#suspects = [];
    this.#tested = undefined;
    return this.errors.splice(0);
  }
}
