/** What the client is on every platform; `connect` is in `/node` and in `/web`, the API's messages are in `/v1`. */
export { Interrupted, NonRetryable, Release, RetryAfter, Snooze, TimedOut } from "./attempt-errors.js";
export type { Token, TokenOptions } from "./auth.js";
export { Carillon, type ConnectOptions } from "./client.js";
export { Consumer, type ConsumerConfig, type EventHandler } from "./consumer.js";
export { Cancelled, ChildFailed, StepFailed, Suspended } from "./durable/types.js";
export type { Child, ChildOutcome, RunPolicy, SignalWaitOptions, Stored } from "./durable/types.js";
export { CarillonError, Code, PermissionDeniedError, UnauthenticatedError, type JobIdentity, type Violation } from "./errors.js";
export { Execution, type StepItem } from "./execution.js";
export type { JobOptions } from "./fields.js";
export type { Handler } from "./handler.js";
export { BatchError, JobFailed, Kind, type Enqueued, type EnqueueItem, type EnqueueOptions, type KindOptions } from "./kind.js";
export { AttemptLog } from "./logs.js";
export type { Middleware } from "./middleware.js";
export { handlerHeader, route, type Route } from "./route.js";
export { after, at, cron, every } from "./schedule.js";
export { syncSchedules, type SyncOptions } from "./schedule-set.js";
export { stalenessMs } from "./staleness.js";
export type { StepOptions, TypedStep } from "./step.js";
export { durationFromMs } from "./time.js";
export { resultOf, ResultTruncated, ResultUnavailable } from "./result.js";
export type { WaitOptions } from "./wait.js";
export type { ServerWarning, WarningHandler } from "./warnings.js";
export { Worker } from "./worker.js";
export type { WorkerConfig } from "./worker-setup.js";
export {
  durationMs,
  timestampDate,
  timestampFromDate,
  timestampFromMs,
  timestampMs,
} from "@bufbuild/protobuf/wkt";
