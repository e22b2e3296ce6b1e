/** Recognizes the caller's own unique key without a server, from which the outbox gets no receipt. */
import { createHash } from "node:crypto";
import { ownKeyError, runningJob } from "./creates.js";
import type { JobSpec } from "./gen/carillon/v1/job_pb.js";
import { idDigits } from "./identity.js";

/**
 * Throws if the running job has a job's unique key, which would drop that job. After its {tag}, a job's id has a hash of its key and of the
 * queue in which it was created. A dead letter that was requeued to another queue keeps its id, but no longer holds the key in the first.
 */
export function checkOwnKey({ tenant, queue, uniqueKey }: JobSpec): void {
  const own = runningJob();
  if (!uniqueKey || own.tenant !== (tenant || "default") || own.queue !== (queue || "default")) {
    return;
  }
  if (own.jobId?.includes(`}${derive("job-key-scope", own.queue, uniqueKey, "").slice(0, 12)}-`)) {
    throw ownKeyError(own.jobId, false);
  }
}

/** Is `Derive` of internal/api/idhash. */
function derive(domain: string, ...parts: string[]): string {
  const hash = createHash("sha256");
  for (const part of [`carillon/${domain}/1`, ...parts]) {
    const length = Buffer.alloc(8);
    length.writeUInt32BE(Buffer.byteLength(part), 4);
    hash.update(length).update(part);
  }
  const sum = hash.digest();
  const digitsOf = (n: bigint) => Array.from({ length: 8 }, (_, i) => idDigits.charAt(Number((n / 62n ** BigInt(i)) % 62n))).join("");
  return digitsOf(sum.readBigUInt64BE(0)) + digitsOf(sum.readBigUInt64BE(8));
}
