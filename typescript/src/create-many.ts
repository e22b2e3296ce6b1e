/** Creates any number of jobs, in batches that are sent one after another. */
import type { Client } from "@connectrpc/connect";
import { addIdentity, approximateBytes, outcomeOf } from "./creates.js";
import { CarillonError, Code, copyError, isRefused, mayRepeat } from "./errors.js";
import type { CreateJobRequest, CreateJobResponse, JobService } from "./gen/carillon/v1/job_service_pb.js";
import { newKey } from "./identity.js";
import { defaultTimeoutMs } from "./retry.js";
import { earlierJobFailed, sequenceOf } from "./sequence.js";
import { backoff, sleep } from "./time.js";

const maxItems = 1000;
const maxBytes = 4 << 20;
/** After this many refusals in a row, their cause is probably not a single job, which takes at most 11 to find. */
const maxRefusals = 32;

type Outcome = CreateJobResponse | CarillonError;

interface Item {
  request: CreateJobRequest;
  /** It is "" if the job has none. */
  sequence: string;
  /** The outcome of the last try. */
  outcome?: Outcome;
  /** Whether a try that failed may have created the job. */
  isAmbiguous: boolean;
}

/** Returns a receipt or an error for each request. The requests must have idempotency keys. */
export async function createMany(jobs: Client<typeof JobService>, requests: CreateJobRequest[], signal?: AbortSignal): Promise<Outcome[]> {
  const items = requests.map((request): Item => ({ request, sequence: sequenceOf(request), isAmbiguous: false }));
  const sender = new BatchSender(jobs, signal);
  for (const batch of batchesOf(items)) {
    await sender.create(batch);
  }
  return items.map(({ request, outcome, isAmbiguous }) => {
    if (outcome instanceof CarillonError && isAmbiguous) {
      addIdentity(Object.assign(outcome, { notApplied: false }), request);
    }
    return outcome!;
  });
}

function* batchesOf(items: Item[]): Generator<Item[]> {
  let batch: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    const size = approximateBytes(item.request);
    if (batch.length === maxItems || (batch.length > 0 && bytes + size > maxBytes)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(item);
    bytes += size;
  }
  yield batch;
}

class BatchSender {
  readonly #jobs: Client<typeof JobService>;
  readonly #signal: AbortSignal | undefined;
  /** The first error in each sequence that has one. Later jobs are withheld, because they would overtake the one that failed. */
  readonly #failedSequences = new Map<string, CarillonError>();
  /** The error of all unsent jobs, after a failure that further batches would only repeat, such as an outage. */
  #unsent: CarillonError | undefined;
  /** The number of requests that the server has refused as invalid since it last accepted one. */
  #refusals = 0;

  constructor(jobs: Client<typeof JobService>, signal: AbortSignal | undefined) {
    this.#jobs = jobs;
    this.#signal = signal;
  }

  /** Gives each item an outcome. Those that fail temporarily are retried for as long as a single create would be. */
  async create(batch: Item[]): Promise<void> {
    const deadline = performance.now() + defaultTimeoutMs;
    for (let tries = 1; ; tries++) {
      await this.#send(batch, deadline);
      batch = batch.filter((item) => item.outcome instanceof CarillonError && mayRepeat(this.#causeOf(item), true));
      if (batch.length === 0 || this.#unsent) {
        return;
      }
      const causes = batch.map((item) => this.#causeOf(item));
      const delay = backoff(tries, Math.max(...causes.map((cause) => cause.retryAfterMs ?? 0)));
      if (performance.now() + delay >= deadline || !(await sleep(delay, this.#signal))) {
        return this.#stop(causes[0]!);
      }
      batch.forEach((item) => this.#failedSequences.delete(item.sequence));
    }
  }

  /** Returns the error because of which an item has failed. */
  #causeOf(item: Item): CarillonError {
    return this.#failedSequences.get(item.sequence) ?? (item.outcome as CarillonError);
  }

  async #send(batch: Item[], deadline: number): Promise<void> {
    const sent = batch.filter((item) => !this.#withhold(item));
    if (sent.length === 0) {
      return;
    }
    try {
      // With a request id, the transport leaves it to this function to name the identities in the errors.
      const request = { items: sent.map((item) => item.request), requestId: newKey(), withDetails: true };
      const timeoutMs = Math.max(1, deadline - performance.now());
      const { results } = await this.#jobs.batchCreateJobs(request, { signal: this.#signal, timeoutMs });
      this.#refusals = 0;
      sent.forEach((item, i) => this.#record(item, outcomeOf(results[i])));
    } catch (thrown) {
      const error = CarillonError.from(thrown);
      // One job can cause the refusal of a whole request, for example with a field that cannot be encoded.
      const blamesJob = isRefused(error) || error.code === Code.InvalidArgument;
      const isInvalid = error.answered && error.code === Code.InvalidArgument;
      const isFutile = isInvalid && ++this.#refusals >= maxRefusals;
      if (blamesJob && !isFutile && sent.length > 1) {
        await this.#send(sent.slice(0, sent.length >> 1), deadline);
        return this.#send(sent.slice(sent.length >> 1), deadline);
      }
      sent.forEach((item) => this.#record(item, copyError(error)));
      if (!blamesJob) {
        this.#stop(error);
      }
    }
  }

  /** Reports whether an item must not be sent, and then gives it its error. */
  #withhold(item: Item): boolean {
    if (this.#unsent) {
      item.outcome ??= this.#unsent;
    } else if (this.#failedSequences.has(item.sequence)) {
      item.outcome = Object.assign(CarillonError.fromItem(earlierJobFailed()), { notApplied: true });
    } else {
      return false;
    }
    return true;
  }

  #record(item: Item, outcome: Outcome): void {
    item.outcome = outcome;
    if (outcome instanceof CarillonError) {
      item.isAmbiguous ||= !outcome.notApplied;
      if (item.sequence && !this.#failedSequences.has(item.sequence)) {
        this.#failedSequences.set(item.sequence, outcome);
      }
    }
  }

  #stop(cause: CarillonError): void {
    const code = this.#signal?.aborted ? Code.Canceled : cause.code;
    this.#unsent = new CarillonError(`not sent, because an earlier job failed: ${cause.message}`, code, { notApplied: true, cause });
  }
}
