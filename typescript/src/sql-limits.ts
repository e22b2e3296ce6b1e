/** Checks a job against the server's limits, for the outbox, whose caller can roll back only before the server has seen the job. */
import type { JobSpec, Step } from "./gen/carillon/v1/job_pb.js";
import { warnOfUsage } from "./usage.js";

const defaultMaxPayload = 256 << 10;
const largestMaxPayload = 1 << 20;
const maxPairs = 64;

/** Throws a RangeError if the server would refuse a job. Without its payload limit, that is assumed to be the largest possible. */
export function checkLimits(spec: JobSpec, maxPayloadBytes: number | undefined): void {
  const limit = maxPayloadBytes ?? largestMaxPayload;
  if (!Number.isInteger(limit) || limit < 1 || limit > largestMaxPayload) {
    throw new RangeError(`maxPayloadBytes: want a whole number from 1 to ${largestMaxPayload}, is ${maxPayloadBytes}`);
  }
  for (const field of ["id", "tenant", "queue"] as const) {
    if (!/^[A-Za-z0-9._:@+{}-]{0,128}$/.test(spec[field])) {
      throw new RangeError(`${field}: want at most 128 letters, digits and ._:@+{}-, is ${JSON.stringify(spec[field].slice(0, 140))}`);
    }
  }
  for (const field of ["uniqueKey", "debounceKey", "fairnessKey"] as const) {
    atMost(field, Buffer.byteLength(spec[field]), 128, " bytes");
  }
  checkPairs("labels", spec.labels, 63, 256);
  atMost("steps", spec.steps.length, 100, " entries");
  checkPart("", spec, maxPayloadBytes);
  spec.steps.forEach((step, i) => checkPart(`steps[${i}].`, step, maxPayloadBytes));
  const total = [spec, ...spec.steps].reduce((sum, part) => sum + payloadSize(part), 0);
  atMost("payload", total, largestMaxPayload, " bytes with those of the steps");
}

/** Checks the fields that jobs and steps share. */
function checkPart(prefix: string, part: JobSpec | Step, maxPayloadBytes: number | undefined): void {
  const size = payloadSize(part);
  atMost(`${prefix}payload`, size, maxPayloadBytes ?? largestMaxPayload, " bytes");
  if (maxPayloadBytes === undefined && size > defaultMaxPayload) {
    const advice = "set the option maxPayloadBytes to its --max-payload-bytes";
    warnOfUsage(console, `enqueue: a payload exceeds 256 KiB, so its row is parked if the server has the default limit; ${advice}`);
  }
  atMost(`${prefix}headers`, checkPairs(`${prefix}headers`, part.headers, 128, 4096), 16 << 10, " bytes");
  atMost(`${prefix}priority`, part.priority ?? 0, 9);
  atMost(`${prefix}retry.maxAttempts`, part.retry?.maxAttempts ?? 0, 1000);
}

/** Returns the size of all keys and values. */
function checkPairs(field: string, pairs: Record<string, string>, maxKey: number, maxValue: number): number {
  atMost(field, Object.keys(pairs).length, maxPairs, " entries");
  let total = 0;
  for (const [key, value] of Object.entries(pairs)) {
    atMost(`a key of ${field}`, Buffer.byteLength(key), maxKey, " bytes");
    atMost(`${field}[${JSON.stringify(key)}]`, Buffer.byteLength(value), maxValue, " bytes");
    total += Buffer.byteLength(key) + Buffer.byteLength(value);
  }
  return total;
}

function payloadSize({ payload, payloadText = "", payloadJson = "" }: JobSpec | Step): number {
  return (payload?.length ?? 0) + Buffer.byteLength(payloadText) + Buffer.byteLength(payloadJson);
}

function atMost(field: string, value: number, limit: number, unit = ""): void {
  if (value > limit) {
    throw new RangeError(`${field}: want at most ${limit}${unit}, is ${value}`);
  }
}
