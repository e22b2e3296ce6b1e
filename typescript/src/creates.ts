/** Makes the outcome of a create say what its caller needs to know. */
import { create, isMessage, type Message } from "@bufbuild/protobuf";
import { CarillonError, Code } from "./errors.js";
import { ItemErrorSchema } from "./gen/carillon/v1/errors_pb.js";
import { CreateOutcome, type JobReceipt } from "./gen/carillon/v1/job_pb.js";
import { BatchCreateJobsResponseSchema, CreateJobRequestSchema, CreateJobResponseSchema } from "./gen/carillon/v1/job_service_pb.js";
import { currentHandlerScope } from "./result-waits.js";

/** The codes with which a server declines a create. */
const refusals = new Set([
  Code.InvalidArgument,
  Code.AlreadyExists,
  Code.FailedPrecondition,
  Code.ResourceExhausted,
  Code.Unauthenticated,
  Code.PermissionDenied,
]);

/** If a create may have been applied despite its error, adds the id and the key that find its job. Other requests are ignored. */
export function addIdentity(error: CarillonError, request: Message | undefined): void {
  // With a retry hint, an earlier try has cleared notApplied.
  const isRefused = refusals.has(error.code) && error.retryAfterMs === undefined;
  if (error.notApplied || isRefused || !isMessage(request, CreateJobRequestSchema)) {
    return;
  }
  const { idempotencyKey, job } = request;
  const identity = `${job?.id ? `the id "${job.id}" and ` : ""}the idempotency key "${idempotencyKey}"`;
  const message = `${error.message}; the job may have been created, so repeat the create only with ${identity}`;
  Object.assign(error, { message, idempotencyKey, jobId: job?.id || undefined });
}

/**
 * Fails a create, or an item of a batch, that did nothing because the caller's own job has the unique key. No job would run after that one
 * has ended. Other responses are ignored.
 */
export function refuseOwnKey(response: Message): void {
  if (isMessage(response, CreateJobResponseSchema) && isOwnJob(response)) {
    throw new CarillonError(ownKeyMessage(response.id), Code.FailedPrecondition, { notApplied: true, answered: true });
  }
  for (const item of isMessage(response, BatchCreateJobsResponseSchema) ? response.results : []) {
    if (item.result.case === "receipt" && isOwnJob(item.result.value)) {
      const message = ownKeyMessage(item.result.value.id);
      item.result = { case: "error", value: create(ItemErrorSchema, { code: "failed_precondition", message }) };
    }
  }
}

function isOwnJob({ outcome, tenant, id }: Pick<JobReceipt, "outcome" | "tenant" | "id">): boolean {
  if (outcome !== CreateOutcome.EXISTS) {
    return false;
  }
  const variables = globalThis.process?.env; // They are set in a program that `carillon work` runs.
  const own = currentHandlerScope()?.job ?? { tenant: variables?.CARILLON_TENANT, jobId: variables?.CARILLON_JOB_ID };
  return tenant === own.tenant && id === own.jobId;
}

function ownKeyMessage(id: string): string {
  return `no job was created, because the running job ${id} has this unique key itself; to run it again later, throw a Snooze`;
}
