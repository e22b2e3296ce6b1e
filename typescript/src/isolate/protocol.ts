/** The messages between a worker and the process or thread that runs an isolated handler. */
import { Interrupted, NonRetryable, Release, RetryAfter, Snooze, TimedOut } from "../attempt-errors.js";
import type { Awaits } from "../durable/calls.js";
import type { NewEntry, Poll } from "../durable/store.js";
import { Cancelled, StepFailed } from "../durable/types.js";
import { NeedsNewerServer, NeedsNewerWorker } from "../errors.js";
import type { LogLevel } from "../gen/carillon/v1/execution_pb.js";
import type { Lease } from "../gen/carillon/v1/worker_service_pb.js";
import { errorTypeKey } from "../keys.js";
import { typeOf } from "../origin.js";
import { causes, messageOf, traceOf } from "../outcome.js";
import type { FinalFailure } from "../sentry.js";
import type { TraceHeaders } from "../trace.js";
import type { SubprocessChange } from "./subprocesses.js";

/** A global that is set in children. A module that started children of its own would do so without end. */
export const childKey = Symbol.for("carillon.isolated");

export type ToChild =
  | { carillon: "load"; url: string; parentPid: number; args: string[] }
  | RunJob
  | { carillon: "capture"; failures: FinalFailure<PackedError[]>[] }
  | { carillon: "abort"; reason: PackedError[] }
  | { carillon: "response"; request: number; value?: unknown; error?: PackedError[] }
  | { carillon: "exit" }
  | { carillon: "die" };

export interface RunJob {
  carillon: "run";
  lease: Lease;
  /** The worker's active span, which middleware may have started, or else the job's. */
  trace: TraceHeaders;
  capturesLogs: boolean;
  measuresMemory: boolean;
  lingerMs: number;
  stuckAfterMs: number | undefined;
  forcesReplay: boolean;
}

/** The response to "load", "run" and "capture". */
export interface Done {
  carillon: "done";
  result?: Uint8Array;
  error?: PackedError[];
  memoryBytes?: number;
  hasSentry: boolean;
}

/** A call that the worker makes for a child, since it has the credentials. */
export type ServerCall =
  | { method: "items"; step: string; pageToken: string }
  | { method: "load" }
  | { method: "record"; name: string; entry: NewEntry }
  | { method: "poll"; poll: Poll }
  | { method: "noticeStopSignal"; error: PackedError[] }
  | { method: "confirmLease" };

export type FromChild =
  | Done
  | { carillon: "started"; threadDirectory?: string }
  | ({ carillon: "subprocess" } & SubprocessChange)
  | { carillon: "output"; stream: "stdout" | "stderr"; chunk: Uint8Array }
  | { carillon: "crashed"; error: PackedError[] }
  | { carillon: "log"; level: LogLevel; text: string }
  | { carillon: "warn"; text: string }
  | { carillon: "progress"; progress: Uint8Array }
  | { carillon: "request"; request: number; call: ServerCall }
  | { carillon: "endPoll" }
  | { carillon: "suspended"; awaited: Awaits }
  | { carillon: "halted"; error: PackedError[] }
  | { carillon: "journaled"; report: { failedStep?: string; lostChildren?: number[]; uncountedAttempts: number } }
  | { carillon: "wait"; change: 1 | -1 };

/** The classes that survive the trip, subclasses first. */
const classes = [
  ...[NonRetryable, RetryAfter, Snooze, Release, TimedOut, Interrupted, StepFailed, Cancelled, NeedsNewerServer, NeedsNewerWorker],
  ...[TypeError, RangeError, SyntaxError],
];

interface PackedError {
  type: number;
  typeName: string;
  message: string;
  stack: string | undefined;
  fields: Record<string, unknown>;
}

/** Returns an error and its causes, with those of their properties that are simple values. */
export function packError(thrown: unknown): PackedError[] {
  const isSimple = ([, value]: [string, unknown]) => ["string", "number", "boolean"].includes(typeof value) || value instanceof Date;
  try {
    const chain = [thrown, ...causes(thrown).slice(1).filter((cause) => cause instanceof Error || typeof cause === "string")];
    return chain.map((error) => ({
      type: classes.findIndex((type) => error instanceof type),
      typeName: typeOf(error),
      message: messageOf(error),
      stack: traceOf(error) || undefined,
      fields: error instanceof Error ? Object.fromEntries(Object.entries({ ...error, name: error.name }).filter(isSimple)) : {},
    }));
  } catch {
    return packError("what the handler has thrown cannot be read");
  }
}

export function unpackError([first, ...rest]: PackedError[]): Error {
  const { type, typeName, message, stack, fields } = first!;
  const error = new Error(message, rest.length > 0 ? { cause: unpackError(rest) } : undefined);
  Object.setPrototypeOf(error, (classes[type] ?? Error).prototype);
  Object.defineProperty(error, errorTypeKey, { value: typeName });
  return Object.assign(error, fields, { stack });
}
