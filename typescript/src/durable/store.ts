/** What durable steps need from the worker and from the platform. */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { JournalEntry, JournalStatus, RecordJournalItemSchema } from "../gen/carillon/v1/journal_service_pb.js";

export type NewEntry = NonNullable<MessageInitShape<typeof RecordJournalItemSchema>["entry"]>;

/** Some entries, and the state of their journal when they were read. */
export interface Snapshot {
  entries: JournalEntry[];
  status: JournalStatus;
}

/** A request for the outcomes of pending entries. */
export interface Poll {
  names: string[];
  /** How long to wait for the first. A poll that waits ends the previous one that did. */
  waitMs: number;
  /** Whether the handler is idle, so that the worker may end the poll to free its slot. */
  isLinger: boolean;
  knowsCancellation: boolean;
  watchesMustSuspend: boolean;
}

/** Reaches the server for one attempt. It retries where that can help, so its errors end the attempt. */
export interface JournalStore {
  load(): Promise<Snapshot>;
  /** Returns the stored entry, with its result. */
  record(name: string, entry: NewEntry): Promise<Snapshot>;
  /** Returns the entries that have finished, or undefined if the poll was ended. */
  poll(poll: Poll): Promise<Snapshot | undefined>;
  /** Ends the poll that waits, if there is one. */
  endPoll(): void;
  /** Returns once the lease is known not to have ended. */
  confirmLease(): Promise<void>;
  /** Interrupts the attempt if the worker's own stop signal has caused the error of a function. */
  noticeStopSignal(error: unknown): Promise<void>;
}

/** One call of the function of `Execution.run`. */
export interface RunningStep {
  name: string;
  key: string;
  /** Are called when the function has succeeded. Each may return a reason why the step must not be recorded. */
  checks?: (() => Promise<string | undefined>)[];
}

/** An asynchronous operation that a handler has started outside its steps. */
export interface OrdinaryWork {
  /** The length of a timer. */
  timerMs?: number;
}

/** The asynchronous context of one attempt's handler. */
export interface HandlerScope {
  /** Calls the handler. */
  enter<T>(handler: () => T): T;
  /** Returns the unfinished operations that the platform can see. */
  ordinaryWork(): OrdinaryWork[];
  /** Keeps a durable call's error from ending the process if it rejects a branch that the handler does not await yet. */
  tolerate(error: unknown): void;
  close(): void;
}

/** What durable steps need from Node.js. */
export interface DurableRuntime {
  newScope(logger: Pick<Console, "warn">): HandlerScope;
  /** Calls a step's function or, without a step, the library's own code. Neither belongs to the handler's scope. */
  runAs<T>(step: RunningStep | undefined, fn: () => T): T;
  /** Returns the step that the calling code belongs to. */
  currentStep(): RunningStep | undefined;
  /** Calls a function after all the promise callbacks that are ready. */
  defer(fn: () => void): void;
}
