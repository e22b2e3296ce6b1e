import { durationMs } from "@bufbuild/protobuf/wkt";
import { TimedOut, type Execution } from "./execution.js";
import type { Lease } from "./gen/carillon/v1/worker_service_pb.js";

/** The longest delay that `setTimeout` accepts, about 25 days. */
const maxTimerMs = 2 ** 31 - 1;

/** Aborts the handler's signal when the lease's attempt timeout has passed. The returned function stops the timer. */
export function armAttemptTimeout(execution: Execution, lease: Lease): () => void {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const arm = (leftMs: number): void => {
    const end = (): void => (leftMs > maxTimerMs ? arm(leftMs - maxTimerMs) : execution.control.abort(new TimedOut()));
    timer = setTimeout(end, Math.min(leftMs, maxTimerMs));
  };
  if (lease.attemptTimeout) {
    arm(durationMs(lease.attemptTimeout));
  }
  return () => clearTimeout(timer);
}
