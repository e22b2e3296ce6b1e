import type { Client } from "@connectrpc/connect";
import type { ActivityService } from "./gen/carillon/v1/activity_service_pb.js";
import type { Execution, PayloadFormat } from "./gen/carillon/v1/execution_pb.js";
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

/** Repeats the long poll until the execution of the job, or of its debounce's replacement, is in a final state. */
export async function waitForJob(activity: Client<typeof ActivityService>, id: string, options: WaitOptions): Promise<Execution> {
  const { tenant, incarnation, payloadFormat, signal } = options;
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
