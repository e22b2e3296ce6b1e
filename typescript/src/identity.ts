/** What creates get before they are sent: the ids and idempotency keys that make them safe to retry, and their trace. */
import { isMessage, type Message } from "@bufbuild/protobuf";
import { BatchCreateJobsRequestSchema, CreateJobRequestSchema, type CreateJobRequest } from "./gen/carillon/v1/job_service_pb.js";
import { randomText } from "./random.js";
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
export function withJobIdentities<M extends Message>(request: M): M {
  if (isMessage(request, CreateJobRequestSchema)) {
    return identified(request);
  }
  return isMessage(request, BatchCreateJobsRequestSchema) && !request.requestId
    ? { ...request, items: request.items.map(identified) }
    : request;
}

function identified<R extends CreateJobRequest>(request: R): R {
  return request.idempotencyKey ? request : addJobIdentity({ ...request, job: request.job && { ...request.job } });
}

/** Adds a missing key in place, and then an id too. A server would derive that by hashing, which scatters new jobs over its store. */
export function addJobIdentity<R extends CreateJobRequest>(request: R): R {
  const { job } = request;
  if (!request.idempotencyKey) {
    request.idempotencyKey = newKey();
    if (job && !job.id && !job.uniqueKey && !job.debounceKey) {
      job.id = newJobId();
    }
  }
  return request;
}

const randomHex = randomText("0123456789abcdef");

/** Makes the identity of a call: 128 random bits. */
export function newKey(): string {
  return randomHex(32);
}

export const idDigits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const randomIdDigits = randomText(idDigits);
let lastMicros = 0;

/** Returns an id that sorts after the earlier ones, in the format of internal/api/jobid: 9 digits of microseconds, and 11 random digits. */
function newJobId(): string {
  lastMicros = Math.max(Date.now() * 1000, lastMicros + 1);
  let id = "";
  for (let n = lastMicros; id.length < 9; n = Math.floor(n / 62)) {
    id = idDigits.charAt(n % 62) + id;
  }
  return id + randomIdDigits(11);
}
