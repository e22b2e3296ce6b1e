import type { Execution } from "./execution.js";
import type { Logger } from "./platform.js";

/**
 * Runs one execution. The signal is aborted when the lease is lost, the execution is cancelled or the worker has stopped for
 * longer than its grace; `signal.reason` is an {@link Interrupted} that tells which. What it returns is the result, truncated
 * to 256 KiB; what it throws fails the attempt, unless it is a {@link NonRetryable}, {@link RetryAfter}, {@link Snooze} or
 * {@link Release}, or has one as its `cause`. A handler must end when its signal is aborted: the worker keeps the lease
 * until then.
 */
export type Handler = (execution: Execution, signal: AbortSignal) => Promise<Result> | Result;

/** @internal What some handlers need to do before the first claim. `ended` is aborted when the run has ended. */
export const preparations = new WeakMap<Handler, (stop: AbortSignal, ended: AbortSignal, logger: Logger) => Promise<void>>();

type Result = Uint8Array | string | void;
