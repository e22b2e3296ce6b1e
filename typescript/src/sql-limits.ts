/** Checks a job against the server's limits, for the outbox, whose caller can roll back only before the server has seen the job. */
import { StepCondition, type JobSpec, type Step } from "./gen/carillon/v1/job_pb.js";

const defaultMaxPayload = 256 << 10;
const largestMaxPayload = 1 << 20;
const maxStepsBytes = 256 << 10;
const maxPairs = 64;

const day = 86_400;
const year = 365 * day + 6 * 3600;

/** The numbers and the durations in seconds of jobs and steps. A number may also be 0, which selects its default. */
const ranges: Record<string, [least: number, most: number]> = {
  priority: [0, 9],
  parallelism: [1, 1000],
  lease: [1, day],
  attemptTimeout: [1, 30 * day],
  retention: [60, year],
  runTimeout: [1, year],
  cleanupTimeout: [1, 30 * day],
  startDeadline: [0.001, year],
  catchUpWindow: [0.001, year],
  debounceMaxWait: [1, year],
  "retry.maxAttempts": [1, 1000],
  "retry.maxLost": [1, 20],
  "retry.factorThousandths": [1000, 10_000],
  "retry.jitterThousandths": [0, 1000],
  "retry.firstDelay": [0, day],
  "retry.maxDelay": [0, 7 * day],
  "retry.maxElapsed": [1, year],
};

/** Throws a RangeError if the server would refuse a job. */
export function checkLimits(spec: JobSpec, maxPayloadBytes = defaultMaxPayload): void {
  if (!Number.isInteger(maxPayloadBytes) || maxPayloadBytes < 1 || maxPayloadBytes > largestMaxPayload) {
    throw new RangeError(`maxPayloadBytes: want a whole number from 1 to ${largestMaxPayload}, is ${maxPayloadBytes}`);
  }
  checkName("id", spec.id);
  checkName("tenant", spec.tenant);
  for (const field of ["uniqueKey", "debounceKey", "fairnessKey", "sequenceKey"] as const) {
    checkText(`job.${field}`, spec[field], 128);
  }
  checkText("payloadRef", spec.payloadRef, 2 << 10);
  checkPairs("labels", spec.labels, 63, 256);
  checkCombinations(spec);
  const when = spec.schedule?.when;
  checkRange("schedule.delay", when?.case === "delay" ? when.value : undefined, 0, 100 * year);
  checkRange("schedule.every.interval", when?.case === "every" ? when.value.interval : undefined, 1, 100 * year);
  checkPart("", spec, maxPayloadBytes);
  atMost("steps", spec.steps.length, 100, " entries");
  for (const [i, step] of spec.steps.entries()) {
    checkPart(`steps[${i}].`, step, maxPayloadBytes);
    checkOrder(`steps[${i}].`, step, spec.steps);
  }
  const ofSteps = spec.steps.reduce((sum, step) => sum + payloadSize(step), 0);
  atMost("payload", payloadSize(spec) + ofSteps, largestMaxPayload, " bytes with those of the steps");
  atMost("steps", ofSteps, maxStepsBytes, " bytes of payloads");
}

function checkCombinations(spec: JobSpec): void {
  const isRecurring = spec.schedule?.when.case === "every" || spec.schedule?.when.case === "cron";
  const keys = (["uniqueKey", "debounceKey", "sequenceKey", "tagId"] as const).filter((field) => spec[field]);
  refuseIf(keys.length > 1, `${keys.join(" and ")}: want only one of them`);
  refuseIf(isRecurring && keys.length > 0 && !spec.tagId, `${keys[0]}: want a one-shot job`);
  refuseIf(spec.id && (spec.uniqueKey || spec.debounceKey), `${keys[0]}: want a job without an id`);
  refuseIf(spec.startPaused && (spec.uniqueKey || spec.debounceKey), "startPaused: want a job without a uniqueKey or debounceKey");
  refuseIf(spec.debounceMaxWait && !spec.debounceKey, "debounceMaxWait: want a debounceKey too");
  refuseIf(spec.sequenceOnFailure && !spec.sequenceKey, "sequenceOnFailure: want a sequenceKey too");
  refuseIf(spec.tagId && !spec.fairnessKey, "tagId: want a fairnessKey too");
  refuseIf(spec.runTimeout && spec.steps.length === 0, "runTimeout: want a job with steps");
  refuseIf(spec.overlap && !isRecurring, "overlap: want a recurring job");
  refuseIf(spec.payloadRef && payloadSize(spec), "payloadRef: want a job without a payload");
}

/** Checks the fields that jobs and steps share. */
function checkPart(prefix: string, part: JobSpec | Step, maxPayloadBytes: number): void {
  const size = payloadSize(part);
  const advice = "store the data elsewhere and pass its id, or set the option maxPayloadBytes to the server's --max-payload-bytes";
  refuseIf(size > maxPayloadBytes, `${prefix}payload: want at most ${maxPayloadBytes} bytes, is ${size}; ${advice}`);
  checkName(`${prefix}queue`, part.queue);
  atMost(`${prefix}headers`, checkPairs(`${prefix}headers`, part.headers, 128, 4096), 16 << 10, " bytes");
  for (const [path, range] of Object.entries(ranges)) {
    const value = path.split(".").reduce<unknown>((outer, name) => (outer as Record<string, unknown> | undefined)?.[name], part);
    checkRange(prefix + path, value, ...range);
  }
}

function checkOrder(prefix: string, step: Step, steps: Step[]): void {
  const named = (name: string) => steps.find((other) => other.name === name);
  const ancestors = new Set(step.after);
  ancestors.forEach((name) => named(name)?.after.forEach((parent) => ancestors.add(parent))); // It also visits those that are added.
  const sources = [step.payload ?? step.payloadText ?? step.payloadJson, step.payloadFrom[0], step.forEach || undefined];
  const problems = {
    "name: want 1 to 64 letters, digits, hyphens or underscores": !/^[\w-]{1,64}$/.test(step.name),
    "name: want one that no other step has": named(step.name) !== step,
    "after: want the names of other steps": !step.after.every(named),
    "after: want no step that comes after this one": ancestors.has(step.name),
    "when: want the steps that it follows in after": [StepCondition.FAILED, StepCondition.CLEANUP].includes(step.when) && !ancestors.size,
    "payload, payloadFrom and forEach: want only one of them": sources.filter((source) => source !== undefined).length > 1,
    "payloadFrom: want steps that it waits for; add them to after": step.payloadFrom.some((name) => !ancestors.has(name)),
    "forEach: want a step that it waits for; add that to after": step.forEach && !ancestors.has(step.forEach),
    "parallelism: want forEach too": step.parallelism && !step.forEach,
  };
  Object.entries(problems).forEach(([problem, applies]) => refuseIf(applies, prefix + problem));
}

/** Returns the size of all keys and values. */
function checkPairs(field: string, pairs: Record<string, string>, maxKey: number, maxValue: number): number {
  atMost(field, Object.keys(pairs).length, maxPairs, " entries");
  let total = 0;
  for (const [key, value] of Object.entries(pairs)) {
    checkText(`a key of ${field}`, key, maxKey);
    checkText(`${field}[${JSON.stringify(key)}]`, value, maxValue);
    refuseIf(key === "" || (field === "labels" && key.includes("=")), `${field}: cannot have the key ${JSON.stringify(key)}`);
    total += Buffer.byteLength(key) + Buffer.byteLength(value);
  }
  return total;
}

function checkName(field: string, name: string): void {
  const problem = `${field}: want at most 128 letters, digits and ._:@+{}-, is ${JSON.stringify(name.slice(0, 140))}`;
  refuseIf(!/^[A-Za-z0-9._:@+{}-]{0,128}$/.test(name), problem);
}

function checkText(field: string, text: string, maxBytes: number): void {
  refuseIf(text.includes("\0") || !text.isWellFormed(), `${field}: want UTF-8 without NUL characters`);
  atMost(field, Buffer.byteLength(text), maxBytes, " bytes");
}

/** Takes a number or a Duration. */
function checkRange(field: string, value: unknown, least: number, most: number): void {
  if (value) {
    const { seconds = 0n, nanos = 0 } = value as { seconds?: bigint; nanos?: number };
    const [amount, unit] = typeof value === "number" ? [value, ""] : [Number(seconds) + nanos / 1e9, " seconds"];
    refuseIf(amount < least || amount > most, `${field}: want ${least} to ${most}${unit}, is ${amount}`);
  }
}

function payloadSize({ payload, payloadText = "", payloadJson = "" }: JobSpec | Step): number {
  return (payload?.length ?? 0) + Buffer.byteLength(payloadText) + Buffer.byteLength(payloadJson);
}

function atMost(field: string, value: number, limit: number, unit: string): void {
  refuseIf(value > limit, `${field}: want at most ${limit}${unit}, is ${value}`);
}

function refuseIf(condition: unknown, problem: string): void {
  if (condition) {
    throw new RangeError(problem);
  }
}
