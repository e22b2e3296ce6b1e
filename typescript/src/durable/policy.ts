/** Translates the policy of a step, and the errors of its function. */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NonRetryable, RetryAfter } from "../attempt-errors.js";
import { StepPolicySchema, type JournalFailureSchema, type StepPolicy } from "../gen/carillon/v1/journal_service_pb.js";
import { typeOf } from "../origin.js";
import { causes, errorText } from "../outcome.js";
import { whole, within } from "../range.js";
import { durationFromMs } from "../time.js";
import type { RunPolicy } from "./types.js";

const dayMs = 86_400_000;
const maxDelayMs = 7 * dayMs;
const maxTypeChars = 128;

/** Checks a policy as the server will, because the server sees it only after the function has run. */
export function encodePolicy(policy: RunPolicy): StepPolicy {
  if (typeof policy !== "object" || policy === null) {
    throw new TypeError("want a policy such as { maxAttempts: 3 }");
  }
  const { maxAttempts, initialBackoffMs, maxBackoffMs, timeoutMs, ...others } = policy;
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) {
    throw new TypeError(`unknown option ${unknown}; want one of maxAttempts, initialBackoffMs, maxBackoffMs, timeoutMs`);
  }
  whole("maxAttempts", maxAttempts ?? 1, 1, 1_000_000);
  return create(StepPolicySchema, {
    maxAttempts,
    initialBackoff: optionalDuration("initialBackoffMs", initialBackoffMs, 0, maxDelayMs),
    maxBackoff: optionalDuration("maxBackoffMs", maxBackoffMs, initialBackoffMs ?? 0, maxDelayMs),
    timeout: optionalDuration("timeoutMs", timeoutMs, 1, 30 * dayMs),
  });
}

function optionalDuration(field: string, ms: number | undefined, least: number, most: number) {
  within(field, ms ?? least, least, most);
  return ms === undefined ? undefined : durationFromMs(ms);
}

/** Returns the fields of a failure that come from the function's error. */
export function describeError(error: unknown): MessageInitShape<typeof JournalFailureSchema> {
  try {
    const chain = causes(error);
    const delayMs = chain.find((one) => one instanceof RetryAfter)?.delayMs;
    return {
      error: errorText(error),
      errorType: errorText(typeOf(error).slice(0, maxTypeChars)),
      nonRetryable: chain.some((one) => one instanceof NonRetryable),
      retryAfter: delayMs === undefined ? undefined : durationFromMs(Math.max(0, Math.min(delayMs || 0, maxDelayMs))),
    };
  } catch {
    return { error: "what the function has thrown cannot be read" };
  }
}
