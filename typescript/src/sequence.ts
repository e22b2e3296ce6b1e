/** Keeps the jobs of a sequence in order when a batch is sent in parts. The server does so within one request. */
import { create, isMessage, type Message } from "@bufbuild/protobuf";
import { ItemErrorSchema, type ItemError } from "./gen/carillon/v1/errors_pb.js";
import { BatchCreateJobsResponseSchema, CreateJobRequestSchema } from "./gen/carillon/v1/job_service_pb.js";

const refusal = { code: "failed_precondition", field: "sequence_key", message: "not sent, because an earlier job of its sequence failed" };

export const earlierJobFailed = (): ItemError => create(ItemErrorSchema, refusal);

/** The sequences in which an item of one batch has failed. */
export class FailedSequences {
  readonly #failed = new Set<string>();

  /** Reports whether an item must be withheld, because it would overtake one that failed. */
  has(item: Message): boolean {
    return this.#failed.size > 0 && this.#failed.has(sequenceOf(item));
  }

  /** Notes the failures in the response to a part, and gives the withheld items their error. */
  record(items: Message[], withheld: boolean[], response: Message): void {
    if (!isMessage(response, BatchCreateJobsResponseSchema)) {
      return;
    }
    response.results.forEach((outcome, i) => {
      if (withheld[i]) {
        outcome.result = { case: "error", value: earlierJobFailed() };
      }
      const sequence = outcome.result.case === "error" && sequenceOf(items[i]);
      if (sequence) {
        this.#failed.add(sequence);
      }
    });
  }
}

/** Identifies an item's sequence, or returns "" if it has none. */
export function sequenceOf(item: Message | undefined): string {
  const job = isMessage(item, CreateJobRequestSchema) ? item.job : undefined;
  return job?.sequenceKey ? JSON.stringify([job.tenant || "default", job.queue || "default", job.sequenceKey]) : "";
}
