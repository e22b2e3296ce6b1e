/** The messages between a worker and the process or thread that runs an isolated handler. */
import type { Awaits } from "../durable/calls.js";
import type { NewEntry, Poll } from "../durable/store.js";
import { Cancelled, StepFailed } from "../durable/types.js";
import { NeedsNewerServer, NeedsNewerWorker } from "../errors.js";
import { Interrupted, NonRetryable, Release, RetryAfter, Snooze, TimedOut } from "../execution.js";
import type { LogLevel } from "../gen/carillon/v1/execution_pb.js";
import type { Lease } from "../gen/carillon/v1/worker_service_pb.js";
import { causes, messageOf, traceOf } from "../outcome.js";

/** A global that is set in children. A module that started children of its own would do so without end. */
export const childKey = Symbol.for("carillon.isolated");

export type ToChild =
  | { carillon: "load"; url: string; parentPid: number; args: string[] }
  | { carillon: "run"; lease: Lease; capturesLogs: boolean; measuresMemory: boolean; lingerMs: number; forcesReplay: boolean }
  | { carillon: "abort"; reason: PackedError[] }
  | { carillon: "response"; request: number; value?: unknown; error?: PackedError[] }
  | { carillon: "exit" };

/** The response to "load" and to "run". */
export interface Done {
  carillon: "done";
  result?: Uint8Array;
  error?: PackedError[];
  memoryBytes?: number;
}

/** A call that the worker makes for a child, since it has the credentials. */
export type ServerCall =
  | { method: "items"; step: string; pageToken: string }
  | { method: "load" }
  | { method: "record"; name: string; entry: NewEntry }
  | { method: "poll"; poll: Poll }
  | { method: "confirmLease" };

export type FromChild =
  | Done
  | { carillon: "started" }
  | { carillon: "crashed"; error: PackedError[] }
  | { carillon: "log"; level: LogLevel; text: string }
  | { carillon: "warn"; text: string }
  | { carillon: "progress"; progress: Uint8Array }
  | { carillon: "request"; request: number; call: ServerCall }
  | { carillon: "endPoll" }
  | { carillon: "suspended"; awaited: Awaits }
  | { carillon: "halted"; error: PackedError[] }
  | { carillon: "journaled"; failedStep: string | undefined; uncountedAttempts: number }
  | { carillon: "wait"; change: 1 | -1 };

/** The classes that survive the trip, subclasses first. */
const classes = [
  ...[NonRetryable, RetryAfter, Snooze, Release, TimedOut, Interrupted, StepFailed, Cancelled, NeedsNewerServer, NeedsNewerWorker],
  ...[TypeError, RangeError, SyntaxError],
];

interface PackedError {
  type: number;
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
      message: messageOf(error),
      stack: traceOf(error) || undefined,
      fields: error instanceof Error ? Object.fromEntries(Object.entries({ ...error, name: error.name }).filter(isSimple)) : {},
    }));
  } catch {
    return packError("what the handler has thrown cannot be read");
  }
}

export function unpackError([first, ...rest]: PackedError[]): Error {
  const { type, message, stack, fields } = first!;
  const error = new Error(message, rest.length > 0 ? { cause: unpackError(rest) } : undefined);
  Object.setPrototypeOf(error, (classes[type] ?? Error).prototype);
  return Object.assign(error, fields, { stack });
}
