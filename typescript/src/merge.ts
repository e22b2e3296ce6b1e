/** Lets concurrent creates share requests. It works on single tries, so each call keeps its own identity, retries and failover. */
import { create, toBinary, type DescMethodUnary, type Message } from "@bufbuild/protobuf";
import { ConnectError, type Transport, type UnaryResponse } from "@connectrpc/connect";
import { approximateBytes, isAmbiguous, outcomeOf } from "./creates.js";
import { CarillonError, Code, mayRepeat } from "./errors.js";
import {
  BatchCreateJobsRequestSchema,
  JobService,
  type BatchCreateJobsRequest,
  type CreateJobRequest,
} from "./gen/carillon/v1/job_service_pb.js";
import { maxTimerMs } from "./timeout.js";
import { withWarnings } from "./warnings.js";

/** The server reports the warnings of at most this many items. */
const maxItems = 100;
/** A batch of this size passes a proxy with nginx's default limit. */
const maxBytes = 512 << 10;
const maxInFlight = 8;
/** The longest that a create waits for others while a request is in flight. */
const lingerMs = 20;
/** How many microtasks it takes a response to reach its caller, and that caller's next create to arrive, with some to spare. */
const microtasksPerLoop = 30;

const { createJob, batchCreateJobs } = JobService.method;

/** Reports whether a request gets the same response in a batch. There it could not wait, and would lack a recurring job's next times. */
export function isMergeable(method: DescMethodUnary, request: Message): boolean {
  if (method !== (createJob as DescMethodUnary)) {
    return false;
  }
  const { wait, job } = request as CreateJobRequest;
  const when = job?.schedule?.when.case;
  return wait === undefined && when !== "every" && when !== "cron";
}

/** The server responds to a batch only after all of its shards have, so another job may be the cause. The create must continue alone. */
export class BatchTimeout extends CarillonError {}

interface PendingCreate {
  request: CreateJobRequest;
  signal: AbortSignal;
  deadline: number;
  /** Without a response, the caller must send the request itself. */
  resolve(response: UnaryResponse | undefined): void;
  reject(error: unknown): void;
  /** Stops watching the signal and the deadline. */
  unwatch?: () => void;
  /** The request in which it was sent. */
  batch?: Batch;
}

interface Batch {
  /** The creates whose callers have not given up. */
  awaited: Set<PendingCreate>;
  control: AbortController;
}

/**
 * Merges the creates for one node. If no request is in flight, those of the current turn of the event loop are sent at once. Otherwise they
 * wait until a request returns, a batch is full or lingerMs have passed.
 */
export class CreateMerger {
  readonly #node: Transport;
  readonly #tryMs: number;
  /** The creates of the current turn. */
  #arrived: PendingCreate[] = [];
  readonly #queued = new Set<PendingCreate>();
  #inFlight = 0;
  #linger: ReturnType<typeof setTimeout> | undefined;

  /** `tryMs` limits each request. The time that a create is queued counts only towards its deadline. */
  constructor(node: Transport, tryMs: number) {
    this.#node = node;
    this.#tryMs = tryMs;
  }

  /** Makes one try of a create that has an idempotency key. */
  async create(request: CreateJobRequest, signal: AbortSignal, deadline: number): Promise<UnaryResponse> {
    const shared = await new Promise<UnaryResponse | undefined>((resolve, reject) => {
      if (this.#arrived.push({ request, signal, deadline, resolve, reject }) === 1) {
        void Promise.resolve().then(this.#admit);
      }
    });
    if (shared) {
      return shared;
    }
    try {
      return await this.#node.unary(createJob, signal, this.#timeoutUntil(deadline), undefined, request);
    } finally {
      this.#requestEnded();
    }
  }

  readonly #admit = (): void => {
    const arrived = this.#arrived;
    this.#arrived = [];
    if (arrived.length === 1 && this.#inFlight === 0 && this.#queued.size === 0) {
      return this.#sendAlone(arrived[0]!);
    }
    arrived.forEach((pending) => this.#enqueue(pending));
    this.#flush(this.#inFlight === 0);
  };

  #enqueue(pending: PendingCreate): void {
    const { signal, deadline } = pending;
    if (signal.aborted) {
      return pending.reject(signal.reason);
    }
    const abort = () => this.#giveUp(pending, signal.reason);
    const expire = () => this.#giveUp(pending, new ConnectError("the operation timed out", Code.DeadlineExceeded));
    const leftMs = Math.ceil(deadline - performance.now());
    const timer = leftMs <= maxTimerMs ? setTimeout(expire, Math.max(1, leftMs)) : undefined;
    signal.addEventListener("abort", abort);
    pending.unwatch = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
    };
    this.#queued.add(pending);
  }

  /** Ends one create early. Its batch is cancelled once all of its creates have ended. */
  #giveUp(pending: PendingCreate, error: unknown): void {
    const { batch } = pending;
    pending.unwatch?.();
    pending.reject(error);
    this.#queued.delete(pending);
    if (batch?.awaited.delete(pending) && batch.awaited.size === 0) {
      batch.control.abort();
    }
  }

  /** Sends the full batches, and if `isDue` the rest too. */
  #flush(isDue: boolean): void {
    while (this.#queued.size > 0 && this.#inFlight < maxInFlight) {
      const creates = this.#nextBatch();
      if (!isDue && creates.length === this.#queued.size && creates.length < maxItems) {
        this.#linger ??= setTimeout(() => this.#flush(true), lingerMs);
        return;
      }
      creates.forEach((pending) => this.#queued.delete(pending));
      if (creates.length === 1) {
        this.#sendAlone(creates[0]!);
      } else {
        void this.#sendBatch(creates);
      }
    }
    clearTimeout(this.#linger);
    this.#linger = undefined;
  }

  #nextBatch(): PendingCreate[] {
    const creates: PendingCreate[] = [];
    let bytes = 0;
    for (const pending of this.#queued) {
      bytes += approximateBytes(pending.request);
      if (creates.length === maxItems || (creates.length > 0 && bytes > maxBytes)) {
        break;
      }
      creates.push(pending);
    }
    return creates;
  }

  #sendAlone(pending: PendingCreate): void {
    this.#inFlight++;
    pending.unwatch?.();
    pending.resolve(undefined);
  }

  async #sendBatch(creates: PendingCreate[]): Promise<void> {
    const batch = { awaited: new Set(creates), control: new AbortController() };
    const request = create(BatchCreateJobsRequestSchema, { items: creates.map((pending) => pending.request), withDetails: true });
    // Half of the time is left for the creates to continue alone.
    const timeoutMs = this.#timeoutUntil((performance.now() + Math.max(...creates.map((pending) => pending.deadline))) / 2);
    creates.forEach((pending) => (pending.batch = batch));
    this.#inFlight++;
    try {
      const { header, trailer, message } = await this.#node.unary(batchCreateJobs, batch.control.signal, timeoutMs, undefined, request);
      const shared = { stream: false, service: JobService, method: createJob, trailer } as const;
      for (const [i, pending] of creates.entries()) {
        const outcome = outcomeOf(message.results[i]);
        if (outcome instanceof CarillonError) {
          this.#fail(batch, pending, outcome, isRefusal(outcome));
        } else {
          pending.unwatch?.();
          pending.resolve({ ...shared, header: withWarnings(header, outcome.warnings), message: outcome });
        }
      }
    } catch (thrown) {
      const error = CarillonError.from(thrown);
      const isRefused = isRefusal(error) || !isEncodable(request);
      const isTimeout = error.code === Code.DeadlineExceeded;
      for (const pending of creates) {
        this.#fail(batch, pending, isTimeout ? new BatchTimeout(error.message, error.code, { cause: thrown }) : thrown, isRefused);
      }
    }
    this.#requestEnded();
  }

  /** A refusal may be caused by another caller's job, and has fewer details in a batch. Alone, the create gets a decision of its own. */
  #fail(batch: Batch, pending: PendingCreate, error: unknown, isRefused: boolean): void {
    if (isRefused && batch.awaited.has(pending)) {
      this.#sendAlone(pending);
    } else {
      pending.unwatch?.();
      pending.reject(error);
    }
  }

  #requestEnded(): void {
    this.#inFlight--;
    if (this.#queued.size > 0) {
      void this.#flushAfterCallers();
    }
  }

  /** Lets callers that create in a loop join the next batch. Otherwise they would form two groups, each waiting for the other. */
  async #flushAfterCallers(): Promise<void> {
    for (let i = 0; i < microtasksPerLoop; i++) {
      await Promise.resolve();
    }
    this.#flush(true);
  }

  #timeoutUntil(deadline: number): number {
    return Math.ceil(Math.max(1, Math.min(this.#tryMs, deadline - performance.now())));
  }
}

/** A proxy that passes on only some calls reports the others as unimplemented. */
function isRefusal(error: CarillonError): boolean {
  return !mayRepeat(error, true) && (!isAmbiguous(error) || error.code === Code.Unimplemented);
}

function isEncodable(request: BatchCreateJobsRequest): boolean {
  try {
    toBinary(BatchCreateJobsRequestSchema, request);
    return true;
  } catch {
    return false;
  }
}
