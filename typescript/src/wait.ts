import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Client } from "@connectrpc/connect";
import { CarillonError, Code } from "./errors.js";
import type { ActivityService } from "./gen/carillon/v1/activity_service_pb.js";
import type { Execution, PayloadFormat } from "./gen/carillon/v1/execution_pb.js";
import type { CreateJobRequestSchema, CreateJobResponse, JobService } from "./gen/carillon/v1/job_service_pb.js";
import { endedKey } from "./keys.js";
import { currentWaitObserver } from "./result-waits.js";
import { durationFromMs } from "./time.js";

/** Options for waiting for a job. */
export interface WaitOptions {
  /** The job's tenant. Default: `default`. */
  tenant?: string;
  /** The job's incarnation, from its receipt. If another job now has the id, the call fails with `Code.NotFound`. */
  incarnation?: bigint;
  /** The form in which to return the result. Default: bytes. */
  payloadFormat?: PayloadFormat;
  /** Ends the wait with a `CarillonError`. For a time limit, pass `AbortSignal.timeout(ms)`. */
  signal?: AbortSignal;
}

/** How long each long poll waits at the server. */
const pollMs = 30_000;
/** How long a create waits. It is short because until it returns, the caller does not have the job's id. */
const createWaitMs = 250;

/** Creates a job and waits briefly for its end. */
export async function createWithWait(
  jobs: Client<typeof JobService>,
  request: MessageInitShape<typeof CreateJobRequestSchema>,
  signal: AbortSignal | undefined,
): Promise<CreateJobResponse> {
  const schedule = request.job?.schedule?.when?.case;
  if (schedule === "every" || schedule === "cron") {
    throw new CarillonError("a recurring job has no single result to wait for", Code.InvalidArgument, { notApplied: true });
  }
  return jobs.createJob({ ...request, wait: durationFromMs(createWaitMs) }, { signal });
}

/** Repeats the long poll until the execution of the job, or of its debounce's replacement, is in a final state. */
export async function waitForJob(activity: Client<typeof ActivityService>, id: string, options: WaitOptions): Promise<Execution> {
  const { tenant, incarnation, payloadFormat, signal, [endedKey]: ended }: WaitOptions & { [endedKey]?: Execution } = options;
  if (ended?.jobId === id && !payloadFormat) {
    return ended;
  }
  let request = { id, tenant, incarnation, followReplacements: true, payloadFormat, wait: durationFromMs(pollMs) };
  const observer = currentWaitObserver();
  observer?.(1);
  try {
    for (;;) {
      const { finished, execution } = await activity.waitJob(request, { signal, timeoutMs: 0 });
      if (finished && execution) {
        return execution;
      }
      if (execution) {
        // The next poll is for this job, which may be a replacement, even if its id is reused meanwhile.
        request = { ...request, id: execution.jobId, incarnation: execution.incarnation };
      }
    }
  } finally {
    observer?.(-1);
  }
}
