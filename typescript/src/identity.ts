/** What creates get before they are sent: the ids and idempotency keys that make them safe to retry, and their trace. */
import { isMessage, type Message } from "@bufbuild/protobuf";
import { BatchCreateJobsRequestSchema, CreateJobRequestSchema, type CreateJobRequest } from "./gen/carillon/v1/job_service_pb.js";
import { currentTrace, withTrace } from "./trace.js";

/** Adds the active trace to the jobs that a request creates. The caller's message is not modified. */
export function withJobTraces<M extends Message>(request: M): M {
  const trace = currentTrace();
  if (trace === undefined) {
    return request;
  }
  const traced = (item: CreateJobRequest) => ({ ...item, job: item.job && withTrace(item.job, trace) });
  if (isMessage(request, CreateJobRequestSchema)) {
    return { ...request, ...traced(request) };
  }
  return isMessage(request, BatchCreateJobsRequestSchema) ? { ...request, items: request.items.map(traced) } : request;
}

/**
 * Gives a key to each create that has none, so that its identity does not depend on its position in a batch. A batch with a request id
 * is left alone, because its caller may repeat it. The caller's message is not modified.
 */
export function withJobIdentities<M extends Message>(request: M, newKey: () => string): M {
  if (isMessage(request, CreateJobRequestSchema)) {
    return { ...request, ...identified(request, newKey()) };
  }
  if (!isMessage(request, BatchCreateJobsRequestSchema) || request.requestId) {
    return request;
  }
  const key = newKey();
  return { ...request, items: request.items.map((item, i) => identified(item, `${key}-${i}`)) };
}

/** A server would derive a missing id by hashing the key, which scatters new jobs over its store. */
function identified(request: CreateJobRequest, idempotencyKey: string): CreateJobRequest {
  const { job } = request;
  if (request.idempotencyKey) {
    return request;
  }
  if (!job || job.id || job.uniqueKey || job.debounceKey) {
    return { ...request, idempotencyKey };
  }
  return { ...request, idempotencyKey, job: { ...job, id: newJobId() } };
}

export const idDigits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
let lastMicros = 0;

/** Returns an id that sorts after the earlier ones, in the format of internal/api/jobid: 9 digits of microseconds, and 11 random digits. */
function newJobId(): string {
  lastMicros = Math.max(Date.now() * 1000, lastMicros + 1);
  let id = "";
  for (let n = lastMicros; id.length < 9; n = Math.floor(n / 62)) {
    id = idDigits.charAt(n % 62) + id;
  }
  return crypto.getRandomValues(new Uint8Array(11)).reduce((text, byte) => text + idDigits.charAt(byte % 62), id);
}
