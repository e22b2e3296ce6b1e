import { JournalState } from "../gen/carillon/v1/journal_service_pb.js";
import type { Entries } from "./entries.js";
import { StepError } from "./step-error.js";

/** What a durable call is waiting for. */
export interface Demand {
  /** A "wait" is also a sleep. A "child" is the end of one child, and a "gather" that of several. */
  kind: "step" | "start" | "wait" | "child" | "gather";
  /** Returns the entries that must have finished. */
  names(): string[];
  /** Records the first of these entries if it is missing. For a step it calls the function, also after each retry delay. */
  work?: () => Promise<void>;
  lacksPolicy?: boolean;
  /** Is called before the handler receives the error of a step without a policy, unless that is replayed. */
  onStepError?: (copy: unknown) => void;
}

/** A durable call whose outcome the handler has not received. */
export class Request {
  readonly outcome: Promise<void>;
  resolve!: () => void;
  reject!: (error: unknown) => void;
  isWorking = false;
  /** Whether it is a call without an entry that waits for the release of the interruption, or for `Gates.open`. */
  isWithheld = false;
  /** The unrecorded errors that the handler had received when it made the call. */
  follows: StepError[] = [];
  /** Whether the call continues a branch that has just succeeded, or else may be a reaction to a failure while steps are in progress. */
  isBystander = false;
  followsFailure = false;
  /** Whether the handler has received another outcome since it made the call, which may have won a race against this one. */
  wasOvertaken = false;
  /** An error that the journal does not have. It comes after all the outcomes that were known when it was thrown. */
  unrecorded: { error: unknown; order: number } | undefined;
  /** Is set if that is the failure of a step without a policy. */
  stepError: StepError | undefined;

  constructor(
    readonly demand: Demand,
    private readonly entries: Entries,
    /** Whether it is a step that the handler has called after it had seen a failure. */
    readonly mayCompensate: boolean,
    /** The highest order that the handler had received by then. */
    readonly receivedOrder: number,
  ) {
    this.outcome = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
  }

  fail(error: unknown, order: number): void {
    this.unrecorded = { error: error instanceof StepError ? error.copy : error, order };
    if (error instanceof StepError) {
      this.stepError = Object.assign(error, { order });
    }
  }

  get name(): string {
    return this.demand.names()[0] ?? "";
  }

  /** Whether it waits for the server, and not for its own function or write. */
  get isWait(): boolean {
    return this.demand.kind !== "step" && this.demand.kind !== "start";
  }

  get isForChildren(): boolean {
    return this.demand.kind === "child" || this.demand.kind === "gather";
  }

  /** Whether its outcome has the failure of a step or a child. */
  get hasFailed(): boolean {
    const states = this.demand.kind === "start" ? [] : this.demand.names().map((name) => this.entries.get(name)?.state);
    return this.unrecorded ? this.demand.kind === "step" : states.includes(JournalState.FAILED) || states.includes(JournalState.CANCELLED);
  }

  /** Whether it is a step whose function has failed, and may be called again. */
  get isRetry(): boolean {
    return this.demand.kind === "step" && !this.unrecorded && this.entries.get(this.name)?.state === JournalState.PENDING;
  }

  /** Returns the place of its outcome among the others, or undefined if it has none yet. */
  order(): number | undefined {
    if (this.unrecorded) {
      return this.unrecorded.order;
    }
    if (this.demand.kind === "start") {
      return this.entries.get(this.name)?.position;
    }
    let last = 0;
    for (const name of this.demand.names()) {
      const order = this.entries.get(name)?.finishOrder;
      if (!order) {
        return undefined;
      }
      last = Math.max(last, order);
    }
    return last;
  }

  unfinishedNames(): string[] {
    const isPending = !this.isWithheld && this.order() === undefined;
    return isPending ? this.demand.names().filter((name) => !this.entries.get(name)?.finishOrder) : [];
  }
}
