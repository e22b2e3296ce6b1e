import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { NonRetryable, Release, RetryAfter, Snooze, TimedOut } from "./attempt-errors.js";
import type { Delivery } from "./delivery.js";
import { CompleteItemSchema, type CompleteItem, type Succeeded } from "./gen/carillon/v1/worker_service_pb.js";
import { Cancelled, ChildFailed, StepFailed, Suspended } from "./durable/types.js";
import { CarillonError, isFinal, NeedsNewerServer, NeedsNewerWorker } from "./errors.js";
import { awaitedKey } from "./keys.js";
import { locationOf, typeOf, withoutRetryAdvice } from "./origin.js";
import { truncated, unavailable } from "./result.js";
import { durationFromMs } from "./time.js";

/** What the server keeps of an error, in bytes. */
const maxErrorBytes = 4096;
const maxStackChars = 16 << 10;
const weekMs = 7 * 24 * 3600 * 1000;

/** The end of an attempt that succeeded. Nearly every job needs one, and `create` takes many times as long as a literal. */
export function succeeded(e: Delivery, result: unknown): CompleteItem {
  const value: Succeeded = { $typeName: "carillon.v1.Succeeded", result: resultBytes(e, result), lostChildren: e.lostChildren ?? [] };
  return { $typeName: "carillon.v1.CompleteItem", executionId: e.id, leaseToken: e.token, outcome: { case: "succeeded", value }, logs: [] };
}

/** Returns what is stored of a handler's result. The work is done, so a value of the wrong type must not fail the job. */
export function resultBytes(e: Delivery, result: unknown): Uint8Array {
  if (result != null && typeof result !== "string" && !(result instanceof Uint8Array)) {
    return unavailable(`a handler returns a string, a Uint8Array or nothing, not ${typeof result}: see JSON.stringify`);
  }
  const bytes = typeof result === "string" ? new TextEncoder().encode(result) : new Uint8Array(result ?? []); // a copy: it is sent later
  return truncated(bytes, e.execution.contentType);
}

/** The end of an attempt whose outcome the server refuses. */
export function refused(item: CompleteItem, why: string): CompleteItem {
  const { executionId, leaseToken, outcome, logs } = item;
  const what = outcome.case === "succeeded" ? `result of ${outcome.value.result.length} bytes` : "outcome";
  return create(CompleteItemSchema, {
    executionId,
    leaseToken,
    logs,
    outcome: { case: "failed", value: { error: `${what} refused: ${why}`, errorType: "OutcomeRefused" } },
  });
}

/** The server recognizes the report of a timeout by these first words. */
const timeoutPrefix = "attempt timed out";

/** The end of an attempt whose handler threw after its timeout. */
export function timedOut(e: Delivery, error: unknown): CompleteItem {
  const { outcome } = thrown(e, error, false);
  const text = outcome.case === "failed" ? outcome.value.error : timeoutPrefix;
  const message = text.startsWith(timeoutPrefix) ? text : errorText(`${timeoutPrefix}: ${text}`);
  return item(e, { case: "failed", value: { ...originOf(error), error: message, errorType: "TimedOut" } });
}

/** Reports whether an item is the report of a timeout. The server rejects it if the attempt has ended, which needs no warning. */
export function reportsTimeout({ outcome }: CompleteItem): boolean {
  return outcome.case === "failed" && outcome.value.error.startsWith(timeoutPrefix);
}

/** The report of an attempt whose lease is over, which is sent for the sake of its log. The server records it as late. */
export function abandoned(e: Delivery, reason: Error): CompleteItem {
  return item(e, { case: "failed", value: { error: reason.message, errorType: reason instanceof TimedOut ? "TimedOut" : "Interrupted" } });
}

/** The end of an attempt whose handler is stuck after its timeout. */
export function stuck({ executionId, leaseToken }: { executionId: string; leaseToken: string }): CompleteItem {
  const value = { error: `${timeoutPrefix}: the handler cannot be stopped`, errorType: "TimedOut" };
  return create(CompleteItemSchema, { executionId, leaseToken, outcome: { case: "failed", value } });
}

/** Gives a lease back. A job that may start only once is delivered again only if it is unstarted, meaning that no handler was called. */
export function released(lease: { executionId: string; leaseToken: string }, unstarted: boolean): CompleteItem {
  const { executionId, leaseToken } = lease;
  return create(CompleteItemSchema, { executionId, leaseToken, outcome: { case: "released", value: { unstarted } } });
}

/** What follows from what the handler has thrown. What cannot be read, such as a date that is none, is a failure. */
export function thrown(e: Delivery, error: unknown, stopping: boolean, waitForUpgradeMs = 0): CompleteItem {
  try {
    const end = read(e, error, stopping);
    if (end.outcome.case === "failed" && waitForUpgradeMs > 0 && causes(error).some((one) => one instanceof NeedsNewerWorker)) {
      end.outcome.value.waitForUpgrade = durationFromMs(waitForUpgradeMs);
      end.outcome.value.unstarted = !causes(error).some((one) => one instanceof NeedsNewerServer);
    }
    return end;
  } catch (unreadable) {
    return read(e, new Error(`what the handler has thrown cannot be read: ${errorText(unreadable)}`), stopping);
  }
}

/** Takes the first of the errors that say what follows, also as a `cause`. */
function read(e: Delivery, error: unknown, stopping: boolean): CompleteItem {
  if (error instanceof Suspended && e.isSuspended) {
    const awaited = error[awaitedKey];
    return item(e, { case: "snoozed", value: awaited.awaits.length > 0 ? awaited : { delay: durationFromMs(0) } });
  }
  const said = causes(error);
  const snooze = said.find((one) => one instanceof Snooze);
  if (snooze) {
    // The server takes no instant up to 1970: those have no delay, and are at once.
    const until = snooze.until instanceof Date && snooze.until.getTime() <= 0 ? 0 : snooze.until;
    const value = until instanceof Date ? { until: timestampFromMs(until.getTime()) } : { delay: durationFromMs(Math.max(0, until)) };
    return item(e, { case: "snoozed", value });
  }
  const members = isRecordedFailure(error) ? membersOf(error) : [];
  const text = errorText(members.length > 0 ? members.map(errorText).join("; ") : error);
  if (said.some((one) => one instanceof NonRetryable || isRecordedFailure(one))) {
    return item(e, { case: "failed", value: { error: text, ...originOf(error), nonRetryable: true, failedStep: e.failedStep } });
  }
  if (stopping || said.some((one) => one instanceof Release)) {
    return item(e, { case: "released", value: { unstarted: e.hasReachedChild === false } });
  }
  const after = said.find((one) => one instanceof RetryAfter);
  const retryAfter = after && durationFromMs(Math.max(0, Math.min(after.delayMs, weekMs)));
  return item(e, { case: "failed", value: { error: text, ...originOf(error), retryAfter } });
}

/** Returns the fields by which the server groups a failure. An error that cannot be read has none. */
function originOf(error: unknown): { errorType?: string; errorLocation?: string } {
  try {
    const chain = withoutRetryAdvice(causes(error));
    // A message can contain the stack trace of something else, such as a subprocess.
    const traces = chain.map((one) => traceOf(one).replace(`: ${one instanceof Error ? one.message : ""}`, ""));
    return { errorType: typeOf(chain[0]), errorLocation: locationOf(traces) };
  } catch {
    return {};
  }
}

/** Reports whether every replay would throw the same. That includes the error of a `Promise.any` whose durable calls have all failed. */
function isRecordedFailure(error: unknown): boolean {
  const members = membersOf(error);
  const isDurable = [StepFailed, ChildFailed, Cancelled].some((type) => error instanceof type);
  return isDurable || (members.length > 0 && members.every((member) => causes(member).some(isRecordedFailure)));
}

function membersOf(error: unknown): unknown[] {
  return error instanceof AggregateError && Array.isArray(error.errors) ? (error.errors as unknown[]) : [];
}

/** Returns an error, its causes, and the same for the members of each AggregateError among them. */
export function causesAndMembers(error: unknown): unknown[] {
  const all = new Set([error]);
  try {
    all.forEach((one) => [...causes(one), ...membersOf(one)].forEach((inner) => all.add(inner)));
  } catch {
    // A getter has thrown.
  }
  return [...all];
}

function item(e: Delivery, outcome: MessageInitShape<typeof CompleteItemSchema>["outcome"]): CompleteItem {
  return create(CompleteItemSchema, { executionId: e.id, leaseToken: e.token, outcome });
}

/** The error and its causes. */
export function causes(error: unknown): unknown[] {
  const all: unknown[] = [];
  for (let e = error; e !== undefined && !all.includes(e); e = e instanceof Error ? e.cause : undefined) {
    all.push(e);
  }
  return all;
}

/** Returns an error's stack trace. That of an AggregateError, as from `Promise.any`, says little without those of its first members. */
export function traceOf(error: unknown): string {
  const all = [error, ...(error instanceof AggregateError ? (error.errors as unknown[]).slice(0, 10) : [])];
  return all
    .map((one) => (one as { stack?: unknown } | null)?.stack)
    .filter((stack) => typeof stack === "string")
    .join("\nincluding: ");
}

/** Returns the stack traces of an error and its causes. */
export function stackOf(error: unknown): string {
  try {
    return causes(error).map(traceOf).filter(Boolean).map(shortened).join("\ncaused by: ");
  } catch {
    return ""; // A getter has thrown.
  }
}

/** Keeps both ends, because the frames follow the message, which may be huge. */
function shortened(stack: string): string {
  return stack.length > maxStackChars ? `${stack.slice(0, maxStackChars / 2)}\n...\n${stack.slice(-maxStackChars / 2)}` : stack;
}

/** What an error says by itself; empty: nothing. */
export function messageOf(error: unknown): string {
  const message = (error as { message?: unknown } | null | undefined)?.message;
  return (typeof message === "string" && message) || (error instanceof Error ? "" : String(error));
}

/** Describes an error for the health probe, which anyone may read. One from the application's code may quote a secret. */
export function publicText(error: unknown): string {
  return error instanceof CarillonError && isFinal(error) ? error.message : `${typeOf(error)}; see the worker's log`;
}

/** An error, and what its causes add to it, as the server takes it: UTF-8, without NUL, not too long. */
export function errorText(error: unknown): string {
  let text = messageOf(error) || (error instanceof Error ? error.name : "");
  for (const cause of causes(error).slice(1)) {
    // A cause of another kind, such as a response, has nothing to say in words.
    const message = cause instanceof Error || typeof cause === "string" ? messageOf(cause) : "";
    if (!text.includes(message)) {
      text += `: ${message}`;
    }
  }
  const bytes = new TextEncoder().encode(text.replaceAll("\0", "\uFFFD")).subarray(0, maxErrorBytes);
  // A character cut in two goes whole.
  return new TextDecoder().decode(bytes, { stream: true });
}
