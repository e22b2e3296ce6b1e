/** Typed jobs. The conventions on the wire are those of the Go and Python clients, so that each can run the others' jobs. */
import { create } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { NonRetryable } from "./attempt-errors.js";
import { brand } from "./brand.js";
import type { Carillon } from "./client.js";
import { createMany } from "./create-many.js";
import { CarillonError, Code, NeedsNewerWorker } from "./errors.js";
import type { Execution } from "./execution.js";
import { checkFields, type JobOptions } from "./fields.js";
import { ExecutionState, type Execution as StoredExecution } from "./gen/carillon/v1/execution_pb.js";
import { JobSpecSchema, StepSchema, type JobSpec } from "./gen/carillon/v1/job_pb.js";
import { CreateJobRequestSchema, type CreateJobRequest, type CreateJobResponse } from "./gen/carillon/v1/job_service_pb.js";
import { addJobIdentity } from "./identity.js";
import { findIgnored } from "./ignored.js";
import { decodeJson, encodeJson, findChange, findRounding, isObject, refuseChange, tryEncodePlain } from "./json.js";
import { decodeResultKey } from "./keys.js";
import { errorText } from "./outcome.js";
import { isProtobuf, resultOf, unavailable } from "./result.js";
import { handlerHeader, type Route } from "./route.js";
import { makeStep, mergeRetry, type StepOptions, type TypedStep } from "./step.js";
import { durationFromMs } from "./time.js";
import type { WaitOptions } from "./wait.js";

/** How long a create waits for the job's end. It is short because until it returns, the caller does not have the job's id. */
const createWaitMs = 250;

/** The defaults of a kind's jobs, such as `queue` and `retry`, and its validator. */
export interface KindOptions<Args> extends Omit<JobOptions, "id"> {
  /**
   * Checks a decoded payload, and returns the handler's argument or throws. The `parse` function of a schema library fits. It runs when
   * a job is made and again before the handler. Without it, any JSON is accepted. It also restores what JSON does not preserve, such as
   * a Date, which travels as a string.
   */
  parse?: (value: unknown) => Args;
  /**
   * By default, an argument or result that would arrive changed is refused, and a job with a property that `parse` ignores waits for a
   * newer worker. With `false`, values arrive in their JSON form and such properties are dropped, which suits another system's events.
   */
  strict?: boolean;
}

interface ResultOptions<Result> {
  /** Is like `parse`, for the result. It runs after the handler, and again when the result is read. */
  parseResult?: (value: unknown) => Result;
}

/** Options of {@link Kind.enqueue}. */
export interface EnqueueOptions extends JobOptions {
  /** Repeating the call with the same key, even from another process, creates no second job. */
  idempotencyKey?: string;
  /** From this time on the server's clock, a repeated call still gets its receipt, but no job is created. */
  createBefore?: Date;
  /** Aborts the call. */
  signal?: AbortSignal;
}

/** One job of {@link Kind.enqueueMany}: its argument and its options. */
export interface EnqueueItem<Args> extends Omit<EnqueueOptions, "signal"> {
  args: Args;
}

/** A job that the server has accepted. */
export interface Enqueued<Result> {
  id: string;
  receipt: CreateJobResponse;
  /** Waits for the result, as {@link Kind.result} does. It never returns that of a later job with the same id. */
  result(options?: Pick<WaitOptions, "signal">): Promise<Result>;
}

/** Thrown instead of a result if the job ended without success. */
export class JobFailed extends Error {
  override readonly name = "JobFailed";
  /** The execution, with its state and its attempts. */
  readonly execution: StoredExecution;

  constructor(execution: StoredExecution) {
    const state = ExecutionState[execution.state]?.toLowerCase() ?? execution.state;
    super(`job ${execution.jobId} ended as ${state}${execution.error && `: ${execution.error}`}`);
    this.execution = execution;
  }
}

/** Thrown by {@link Kind.enqueueMany} if some of its jobs have failed. The others were created. */
export class BatchError<Result = unknown> extends Error {
  override readonly name = "BatchError";
  /** The job or the error of each item, in order. */
  declare readonly results: (Enqueued<Result> | CarillonError)[];

  constructor(results: (Enqueued<Result> | CarillonError)[]) {
    const failed = results.filter((result) => result instanceof CarillonError);
    const first = `the first is at index ${results.indexOf(failed[0]!)}: ${failed[0]?.message}`;
    super(`${failed.length} of ${results.length} jobs failed; ${first}`, { cause: failed[0] });
    Object.defineProperty(this, "results", { value: results }); // A logger would print an enumerable property.
  }
}

brand({ BatchError, JobFailed });

/**
 * A kind of job, with the types of its argument and its result. Producers and workers share one declaration:
 *
 *     const add = new Kind<{ a: number; b: number }, number>("add", { queue: "sums" });
 *     const job = await add.enqueue(carillon, { a: 1, b: 2 });
 *     const handler = route(add.handle(({ a, b }) => a + b));
 *
 * Arguments and results travel as JSON. A missing argument is sent, and an empty payload is read, as `{}`.
 *
 * A kind with `steps` is a workflow. It has no handler of its own, and its result is that of the last listed step that succeeded.
 */
export class Kind<Args = void, Result = void> {
  /** The value of the jobs' `handler` header. */
  readonly name: string;
  readonly #defaults: JobOptions;
  readonly #parse: (value: unknown) => Args;
  readonly #parseResult: (value: unknown) => Result;
  readonly #hasParse: boolean;
  readonly #strict: boolean;
  /** The job that the defaults alone describe. Copying it is much cheaper than building it again. */
  #template: JobSpec | undefined;

  constructor(name: string, options: KindOptions<Args> & ResultOptions<Result> = {}) {
    if (typeof name !== "string" || name === "") {
      throw new RangeError("a kind needs a name");
    }
    const { parse = (value) => value as Args, parseResult = (value) => value as Result, strict = true, ...defaults } = options;
    this.name = name;
    this.#defaults = defaults;
    this.#parse = parse;
    this.#parseResult = parseResult;
    this.#hasParse = options.parse !== undefined;
    this.#strict = strict;
  }

  /**
   * Returns a job without sending it, for the outbox, a batch or `putJob`. Its unique or debounce key is prefixed with the kind's name
   * and a colon, but its sequence key is not. Throws a TypeError if the argument cannot be encoded or the validator rejects it.
   */
  job(args: Args, options: JobOptions = {}): JobSpec {
    return Object.assign(this.#specWithoutPayload(options), { payload: this.#encode(args) });
  }

  #specWithoutPayload(options: JobOptions): JobSpec {
    const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
    const fields: JobOptions = { ...this.#defaults, ...given };
    checkFields(JobSpecSchema, fields, `kind "${this.name}"`);
    const routing: JobOptions["headers"] = fields.steps?.length ? {} : { [handlerHeader]: this.name }; // Steps would inherit the header.
    return create(JobSpecSchema, {
      ...fields,
      contentType: "application/json",
      retry: mergeRetry(this.#defaults.retry, options.retry),
      labels: { ...this.#defaults.labels, ...options.labels },
      headers: { ...this.#defaults.headers, ...options.headers, ...routing },
      uniqueKey: fields.uniqueKey && `${this.name}:${fields.uniqueKey}`,
      debounceKey: fields.debounceKey && `${this.name}:${fields.debounceKey}`,
    });
  }

  /** Returns a workflow step that runs this kind, by default with its name, queue, priority, headers and attempt settings. */
  step(options: StepOptions<Args> & { forEach: string | object }): TypedStep<{ count: number }>;
  step(options?: StepOptions<Args>): TypedStep<Result>;
  step({ args, ...options }: StepOptions<Args> = {}): TypedStep<unknown> {
    if (this.#defaults.steps?.length) {
      throw new TypeError(`kind "${this.name}" is a workflow, so it cannot be a step`);
    }
    checkFields(JobSpecSchema, this.#defaults, `kind "${this.name}"`);
    checkFields(StepSchema, options, `a step of kind "${this.name}"`);
    return makeStep<Args>(this.name, this.#defaults, options, args === undefined ? undefined : this.#encode(args));
  }

  /** Creates a job. It runs at once unless the options have a `schedule`. Concurrent calls share requests. */
  async enqueue(carillon: Carillon, args: Args, options: EnqueueOptions = {}): Promise<Enqueued<Result>> {
    const { signal, ...fields } = options;
    return this.#enqueued(carillon, await carillon.jobs.createJob(this.#request(args, fields), { signal }));
  }

  /**
   * Creates any number of jobs, and returns them in order. If some fail, it throws a {@link BatchError}, which has the outcome of each.
   * The jobs of a sequence are created in order, and after one has failed, the later ones fail too. If an item has an invalid argument or
   * an unknown option, it throws a TypeError and creates nothing.
   */
  async enqueueMany(
    carillon: Carillon,
    items: Iterable<EnqueueItem<Args>>,
    options: Pick<EnqueueOptions, "signal"> = {},
  ): Promise<Enqueued<Result>[]> {
    const [unknown] = Object.keys(options).filter((name) => name !== "signal");
    if (unknown !== undefined) {
      throw new TypeError(`enqueueMany: unknown option ${unknown}; a job's options belong in its item`);
    }
    const requests = [...items].map((item, index) => this.#itemRequest(item, index));
    const outcomes = await createMany(carillon.jobs, requests, options.signal);
    const results = outcomes.map((outcome) => (outcome instanceof CarillonError ? outcome : this.#enqueued(carillon, outcome)));
    if (results.some((result) => result instanceof CarillonError)) {
      throw new BatchError(results);
    }
    return results as Enqueued<Result>[];
  }

  /**
   * Creates a one-shot job and returns its result. A job that ends within 250 ms takes a single request. If the job was created but the
   * wait fails or is aborted, the `CarillonError` has a `jobId`, with which {@link result} continues the wait. If it also has an
   * `idempotencyKey`, the create was interrupted and may not have been applied: repeat the call with both.
   */
  async enqueueAndWait(carillon: Carillon, args: Args, options: EnqueueOptions = {}): Promise<Result> {
    const { signal, ...fields } = options;
    const request = { ...this.#request(args, fields), wait: durationFromMs(createWaitMs) };
    const schedule = request.job?.schedule?.when.case;
    if (schedule === "every" || schedule === "cron") {
      throw new CarillonError("a recurring job has no single result to wait for", Code.InvalidArgument, { notApplied: true });
    }
    const { id, tenant, incarnation, finished, execution } = await carillon.jobs.createJob(request, { signal });
    try {
      return finished && execution?.jobId === id
        ? this.#resultOf(execution, id)
        : await this.result(carillon, id, { signal, tenant, incarnation });
    } catch (error) {
      throw error instanceof CarillonError ? Object.assign(error, { jobId: id, notApplied: false }) : error;
    }
  }

  /**
   * Waits until a one-shot job has ended, and returns its result, or that of the debounced job that replaced it. Throws {@link JobFailed},
   * or an error of `resultOf`.
   */
  async result(carillon: Carillon, id: string, options: Omit<WaitOptions, "payloadFormat"> = {}): Promise<Result> {
    return this.#resultOf(await carillon.waitForJob(id, options), id);
  }

  #resultOf(execution: StoredExecution, id: string): Result {
    if (execution.state !== ExecutionState.SUCCEEDED) {
      throw new JobFailed(execution);
    }
    return this[decodeResultKey](resultOf(execution), `job ${id}`);
  }

  /** @internal `wasRead` means that a replay must get the value that an earlier attempt did, even if it was rounded. */
  [decodeResultKey](result: Uint8Array, source: string, wasRead = false): Result {
    let value: unknown;
    try {
      value = decodeJson(result);
    } catch (cause) {
      throw new TypeError(`the result of ${source} is not JSON: ${errorText(cause)}`, { cause });
    }
    try {
      this.#check(wasRead ? undefined : findRounding(result), "return it as a string");
      return this.#parseResult(value);
    } catch (cause) {
      throw new TypeError(`invalid result of ${source}: ${errorText(cause)}`, { cause });
    }
  }

  /** Binds a function to this kind, for `route`. A job whose payload does not fit becomes a dead letter without a retry. */
  handle(run: (args: Args, execution: Execution, signal: AbortSignal) => Promise<Result> | Result): Route {
    return {
      kind: this.name,
      handler: async (execution, signal) => this.#encodeResult(await run(this.#argsOf(execution), execution, signal)),
    };
  }

  #request(args: Args, options: Omit<EnqueueOptions, "signal">): CreateJobRequest {
    const { idempotencyKey, createBefore, ...fields } = options;
    const job = this.#newJob(args, fields);
    const deadline = createBefore && timestampFromDate(createBefore);
    return addJobIdentity(create(CreateJobRequestSchema, { job, idempotencyKey, createBefore: deadline }));
  }

  /** Returns what {@link job} does, as an object that nothing else refers to. */
  #newJob(args: Args, options: JobOptions): JobSpec {
    if (this.job !== originalJob) {
      return { ...this.job(args, options) };
    }
    if (Object.keys(options).length > 0) {
      return this.job(args, options);
    }
    const template = (this.#template ??= { ...this.#specWithoutPayload({}) });
    // An interceptor may add labels and headers to the job.
    return { ...template, payload: this.#encode(args), labels: { ...template.labels }, headers: { ...template.headers } };
  }

  #itemRequest(item: EnqueueItem<Args>, index: number): CreateJobRequest {
    try {
      if (!isObject(item) || !("args" in item)) {
        throw new TypeError("want an object with the property args");
      }
      const { args, ...options } = item;
      return this.#request(args, options);
    } catch (cause) {
      throw new TypeError(`item ${index}: ${(cause as Error).message}`, { cause });
    }
  }

  #enqueued(carillon: Carillon, receipt: CreateJobResponse): Enqueued<Result> {
    const { id, tenant, incarnation } = receipt;
    return { id, receipt, result: (wait) => this.result(carillon, id, { ...wait, tenant, incarnation }) };
  }

  #encode(args: Args): Uint8Array {
    try {
      const sent = args === undefined ? {} : args;
      const plain = tryEncodePlain(sent);
      if (plain && !this.#hasParse) {
        return plain;
      }
      const payload = plain ?? encodeJson(sent);
      const arrived = this.#decode(payload); // The validator must see what the worker will.
      this.#check(plain ? undefined : findChange(args, arrived, "args"), "send plain JSON, or restore the value in parse");
      this.#check(this.#findIgnored(payload, arrived), "declare it, or leave it out");
      return payload;
    } catch (cause) {
      throw new TypeError(`invalid argument for kind "${this.name}": ${errorText(cause)}`, { cause });
    }
  }

  /** The work is done, so a result that cannot be encoded must not fail the job. */
  #encodeResult(result: Result): Uint8Array {
    try {
      const bytes = encodeJson(result);
      const arrived = this.#parseResult(decodeJson(bytes));
      this.#check(findChange(result, arrived, "result"), "return plain JSON, or restore the value in parseResult");
      return bytes;
    } catch (error) {
      return unavailable(errorText(error));
    }
  }

  /** Refuses a value that changes in transit, if there is one. */
  #check(change: string | undefined, remedy: string): void {
    if (this.#strict) {
      refuseChange(change, remedy);
    }
  }

  #decode(payload: Uint8Array): Args {
    return this.#parse(payload.length === 0 ? {} : decodeJson(payload));
  }

  #findIgnored(payload: Uint8Array, args: Args): string | undefined {
    return this.#strict && this.#hasParse ? findIgnored(decodeJson(payload), args, this.#parse) : undefined;
  }

  #argsOf(execution: Execution): Args {
    const { payload, payloadRef, contentType, step } = execution;
    try {
      if (payloadRef !== "" || isProtobuf(contentType)) {
        throw new TypeError(`want JSON, not ${payloadRef ? "a payload reference" : contentType}`);
      }
      const args = this.#decode(payload);
      this.#check(findRounding(payload), "send it as a string");
      const ignored = step ? undefined : this.#findIgnored(payload, args); // A step may need only a part of its workflow's payload.
      if (ignored) {
        throw new NeedsNewerWorker(this.name, ignored);
      }
      return args;
    } catch (error) {
      const cause = hasOnlyUnknownKeys(error) ? new NeedsNewerWorker(this.name, errorText(error), { cause: error }) : error;
      throw new NonRetryable(`invalid payload for kind "${this.name}": ${errorText(cause)}`, { cause });
    }
  }
}

/** A subclass or a test may replace this method. */
const originalJob: unknown = Reflect.get(Kind.prototype, "job");

/** Reports whether a validator refused nothing but properties that it does not know, as the strict objects of Zod and Valibot do. */
function hasOnlyUnknownKeys(error: unknown): boolean {
  const issues = (error as { issues?: (Record<string, unknown> | null)[] } | null)?.issues;
  return (
    Array.isArray(issues) &&
    issues.length > 0 &&
    issues.every((issue) => issue?.code === "unrecognized_keys" || (issue?.type === "strict_object" && issue.expected === "never"))
  );
}
