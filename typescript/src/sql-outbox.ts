/** The rows of `carillon_outbox`. */
import { create, toJsonString, type MessageInitShape } from "@bufbuild/protobuf";
import { checkFields } from "./fields.js";
import { JobSpecSchema, StepSchema, type JobSpec, type Step } from "./gen/carillon/v1/job_pb.js";
import { checkLimits } from "./sql-limits.js";
import { checkOwnKey } from "./sql-own-key.js";
import { currentTrace, withTrace } from "./trace.js";

/** A job, as a kind's `job` method returns it or as `createJob` takes it. */
export type Job = MessageInitShape<typeof JobSpecSchema>;

/** Options for a job in the outbox. */
export interface OutboxOptions {
  /** Rows with the same key create one job. At most 128 printable ASCII characters. */
  idempotencyKey?: string;
  /**
   * Rows with the same key become jobs in the order of their insertion. 1 to 255 bytes. It defaults to the job's own `sequenceKey`,
   * without which the jobs may still run concurrently.
   */
  sequenceKey?: string;
  /** The server's `--max-payload-bytes`. A job with a larger payload throws a RangeError. Default: 256 KiB, as on the server. */
  maxPayloadBytes?: number;
}

/** The most JSON that the relay sends in one request. */
const maxJobBytes = 4 << 20;

/** Refuses a job that would commit by itself. */
export function checkTransaction(isOutside: boolean): void {
  if (isOutside) {
    const advice = "with an ORM, pass its transaction, and await the call before that ends";
    throw new Error(`enqueue: want the connection that has begun the transaction, not a pool or an idle connection; ${advice}`);
  }
}

/** Returns the values of a job's row. It finds common mistakes while the producer can still roll back. */
export function outboxRow(job: Job, { idempotencyKey = "", sequenceKey, maxPayloadBytes }: OutboxOptions = {}): (string | null)[] {
  checkFields(JobSpecSchema, job, "enqueue");
  const spec = withTrace(create(JobSpecSchema, job), currentTrace());
  checkLimits(spec, maxPayloadBytes);
  checkOwnKey(spec);
  if (!/^[ -~]{0,128}$/.test(idempotencyKey)) {
    throw new RangeError("idempotencyKey: want at most 128 printable ASCII characters");
  }
  if (sequenceKey !== undefined && !isKey(sequenceKey, 255)) {
    throw new RangeError("sequenceKey: want 1 to 255 bytes of UTF-8 without NUL characters");
  }
  if (spec.sequenceKey !== "" && sequenceKey !== undefined && sequenceKey !== spec.sequenceKey) {
    throw new RangeError(`sequenceKey: differs from the job's own, ${JSON.stringify(spec.sequenceKey)}; leave it out`);
  }
  const text = jobJson(spec);
  if (Buffer.byteLength(text) > maxJobBytes) {
    throw new RangeError(`job: want at most ${maxJobBytes} bytes of JSON, is ${Buffer.byteLength(text)}`);
  }
  return [text, idempotencyKey || null, sequenceKey ?? (spec.sequenceKey || null)];
}

/** Returns a job in the form of REST, which has the JSON value itself where the message has its text. */
function jobJson({ payloadJson, steps, ...spec }: JobSpec): string {
  const stepsField = steps.length === 0 ? "" : `"steps":[${steps.map(stepJson).join(",")}]`;
  return withFields(toJsonString(JobSpecSchema, { ...spec, steps: [] }), payloadField(payloadJson), stepsField);
}

function stepJson({ payloadJson, ...step }: Step): string {
  return withFields(toJsonString(StepSchema, step), payloadField(payloadJson));
}

function withFields(object: string, ...fields: string[]): string {
  return `{${[object.slice(1, -1), ...fields].filter((field) => field !== "").join(",")}}`;
}

/** Keeps the text as it is, because decoding it would round large numbers. */
function payloadField(json: string | undefined): string {
  if (json === undefined) {
    return "";
  }
  try {
    JSON.parse(json);
  } catch (cause) {
    throw new RangeError(`payloadJson: ${(cause as Error).message}`, { cause });
  }
  return `"payloadJson":${json}`;
}

/** Reports whether every database stores a key unchanged. Unpaired surrogates would all become the same character. */
export function isKey(key: unknown, maxBytes: number): boolean {
  return typeof key === "string" && key !== "" && Buffer.byteLength(key) <= maxBytes && !key.includes("\0") && key.isWellFormed();
}
