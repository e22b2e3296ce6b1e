/** Makes the outcome of a create say what its caller needs to know. */
import { create, isMessage, type Message } from "@bufbuild/protobuf";
import { CarillonError, Code, itemIdentities, type JobIdentity } from "./errors.js";
import { ItemErrorSchema } from "./gen/carillon/v1/errors_pb.js";
import { CreateOutcome, type JobReceipt } from "./gen/carillon/v1/job_pb.js";
import {
  BatchCreateJobsRequestSchema,
  BatchCreateJobsResponseSchema,
  CreateJobRequestSchema,
  CreateJobResponseSchema,
  type BatchCreateJobsRequest,
  type BatchCreateJobsResult,
  type CreateJobRequest,
  type CreateJobResponse,
} from "./gen/carillon/v1/job_service_pb.js";
import { currentHandlerScope, type HandlerScope } from "./result-waits.js";
import type { ServerWarning } from "./warnings.js";

/** The codes with which a server declines a create. */
const refusals = new Set([
  Code.InvalidArgument,
  Code.AlreadyExists,
  Code.FailedPrecondition,
  Code.ResourceExhausted,
  Code.Unauthenticated,
  Code.PermissionDenied,
]);

/** Estimates the encoded size of a create, without the cost of encoding it. */
export function approximateBytes({ job }: CreateJobRequest): number {
  let bytes = 0;
  for (const part of job ? [job, ...job.steps] : []) {
    bytes += 256 + (part.payload?.length ?? 0) + (part.payloadText?.length ?? 0) + (part.payloadJson?.length ?? 0);
  }
  return bytes;
}

/** Converts the result of a batch's item to what a single create returns or throws. */
export function outcomeOf(item: BatchCreateJobsResult | undefined): CreateJobResponse | CarillonError {
  switch (item?.result.case) {
    case "receipt":
      return { ...item.result.value, $typeName: CreateJobResponseSchema.typeName, warnings: item.warnings };
    case "error":
      return CarillonError.fromItem(item.result.value);
    default:
      return new CarillonError("the server sent neither a receipt nor an error", Code.Internal, { answered: true });
  }
}

/** Returns the warnings of a batch's items, which are not in its headers if it has asked for details. */
export function itemWarnings(response: Message): ServerWarning[] {
  const results = isMessage(response, BatchCreateJobsResponseSchema) ? response.results : [];
  return results.flatMap(({ warnings }) => warnings.map(({ code, message }) => ({ code, message })));
}

/** If a create or a batch may have been applied despite its error, adds what finds its jobs. Other requests are ignored. */
export function addIdentity(error: CarillonError, request: Message | undefined): void {
  if (isMessage(request, CreateJobRequestSchema) && isAmbiguous(error)) {
    Object.assign(error, identityOf(request), { message: error.message + repeatAdvice(request) });
  } else if (hasItemKeys(request) && !error.notApplied) {
    // Even a refusal may follow the earlier parts of a batch that was split.
    const advice = "; jobs may have been created, so repeat the batch only with the ids and keys in the error's identities";
    Object.assign(error, { identities: request.items.map(identityOf), message: error.message + (isAmbiguous(error) ? advice : "") });
  }
}

/** Does the same for the items of a batch that have failed by themselves. */
export function addItemIdentities(response: Message, request: Message): void {
  if (!hasItemKeys(request) || !isMessage(response, BatchCreateJobsResponseSchema)) {
    return;
  }
  for (const [i, item] of request.items.entries()) {
    const result = response.results[i]?.result;
    if (result?.case === "error" && isAmbiguous(CarillonError.fromItem(result.value))) {
      result.value.message += repeatAdvice(item);
      itemIdentities.set(result.value, identityOf(item));
    }
  }
}

/** A batch with a request id gets no keys, and can be repeated as it is. */
function hasItemKeys(request: Message | undefined): request is BatchCreateJobsRequest {
  return isMessage(request, BatchCreateJobsRequestSchema) && !request.requestId;
}

/** Reports whether a create may have been applied despite its error. */
export function isAmbiguous(error: CarillonError): boolean {
  // With a retry hint, an earlier try has cleared notApplied.
  const isRefused = refusals.has(error.code) && error.retryAfterMs === undefined;
  return !error.notApplied && !isRefused;
}

function identityOf({ idempotencyKey, job }: CreateJobRequest): JobIdentity {
  return { idempotencyKey, jobId: job?.id || undefined };
}

function repeatAdvice({ idempotencyKey, job }: CreateJobRequest): string {
  const identity = `${job?.id ? `the id "${job.id}" and ` : ""}the idempotency key "${idempotencyKey}"`;
  return `; the job may have been created, so repeat the create only with ${identity}`;
}

/**
 * Fails a create, or an item of a batch, that did nothing because the caller's own job has the unique key. No job would run after that one
 * has ended. Other responses are ignored.
 */
export function refuseOwnKey(response: Message): void {
  if (isMessage(response, CreateJobResponseSchema) && isOwnJob(response)) {
    throw ownKeyError(response.id, true);
  }
  for (const item of isMessage(response, BatchCreateJobsResponseSchema) ? response.results : []) {
    if (item.result.case === "receipt" && isOwnJob(item.result.value)) {
      const { message } = ownKeyError(item.result.value.id, true);
      item.result = { case: "error", value: create(ItemErrorSchema, { code: "failed_precondition", message }) };
    }
  }
}

function isOwnJob({ outcome, tenant, id }: Pick<JobReceipt, "outcome" | "tenant" | "id">): boolean {
  if (outcome !== CreateOutcome.EXISTS) {
    return false;
  }
  const own = runningJob();
  return tenant === own.tenant && id === own.jobId;
}

/** Returns the caller's job. The variables are set in a program that `carillon work` runs. */
export function runningJob(): Partial<HandlerScope["job"]> {
  const env = globalThis.process?.env;
  return currentHandlerScope()?.job ?? { tenant: env?.CARILLON_TENANT, queue: env?.CARILLON_QUEUE, jobId: env?.CARILLON_JOB_ID };
}

export function ownKeyError(id: string, answered: boolean): CarillonError {
  const message = `no job was created, because the running job ${id} has this unique key itself; to run it again later, throw a Snooze`;
  return new CarillonError(message, Code.FailedPrecondition, { notApplied: true, answered });
}
