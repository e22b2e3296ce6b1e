import { durationMs } from "@bufbuild/protobuf/wkt";
import { Release, Snooze } from "../attempt-errors.js";
import type { Delivery } from "../delivery.js";
import type { StepPolicy } from "../gen/carillon/v1/journal_service_pb.js";
import { encodePlainJson } from "../json.js";
import { causesAndMembers } from "../outcome.js";
import { maxResultBytes } from "../result.js";
import { durationFromMs, onAbort } from "../time.js";
import { Countdown, stuckAfterTimeoutMs } from "../timeout.js";
import type { Calls } from "./calls.js";
import { describe } from "./copies.js";
import type { Entries } from "./entries.js";
import { describeError, encodePolicy } from "./policy.js";
import { StepError } from "./step-error.js";
import type { JournalStore, NewEntry, RunningStep } from "./store.js";
import { Suspended, type RunPolicy } from "./types.js";

export type StepFunction = (key: string, signal: AbortSignal) => unknown;

/** What a function that has exceeded its policy's timeout fails with. It has the name that `AbortSignal.timeout` uses. */
class StepTimeout extends Error {
  override readonly name = "TimeoutError";
}

/** Calls the functions of an attempt's steps, and describes their outcomes for the journal. */
export class Functions {
  constructor(
    private readonly delivery: Delivery,
    private readonly calls: Calls,
    private readonly entries: Entries,
    private readonly store: JournalStore,
  ) {}

  /**
   * Calls the function of a step once, and returns the entry to record under `name`. It throws a {@link StepError} if a function without a
   * policy fails. `stepName` is the name that the handler gave, which all tries share.
   */
  async call(name: string, stepName: string, fn: StepFunction, given: RunPolicy | undefined): Promise<NewEntry> {
    const earlier = this.entries.get(name);
    const policy = given === undefined ? earlier?.policy : this.#check(name, () => encodePolicy(given));
    const step = await this.#prepare(name, stepName);
    const began = performance.now();
    const runTime = () => durationFromMs(performance.now() - began);
    let value: unknown;
    try {
      value = await (policy ? this.#callWithSignal(step, fn, policy) : this.calls.runFunction(step, () => (fn as PlainFunction)(step.key)));
    } catch (error) {
      await this.store.noticeStopSignal(error);
      if (!this.#isFailure(error)) {
        this.entries.unreserve(name);
        if (!this.delivery.control.signal.aborted && !(error instanceof Suspended)) {
          this.calls.halt(error as Error); // The handler must not compensate for a snooze.
        }
        throw error;
      }
      if (policy === undefined) {
        throw new StepError(name, describe(error), { ...describeError(error), runTime: runTime() }, error);
      }
      const attempt = (earlier?.failures ?? 0) + 1;
      const timedOut = error instanceof StepTimeout;
      return { case: "failure", value: { ...describeError(error), attempt, timedOut, policy, runTime: runTime() } };
    }
    for (const check of step.checks ?? []) {
      const problem = await check();
      if (problem !== undefined) {
        throw this.calls.refuse(`durable step "${name}" ${problem}`);
      }
    }
    return { case: "run", value: { runTime: runTime(), policy, result: this.#check(name, () => this.#encode(value)) } };
  }

  /** Makes sure that the outcome can be recorded. */
  async #prepare(name: string, stepName: string): Promise<RunningStep> {
    const limit = this.entries.reserve(name);
    if (limit !== undefined) {
      throw this.calls.refuse(`durable step "${name}" was not called, because the journal has reached its limit of ${limit}`);
    }
    const key = await stepKey(this.delivery.lease.keyScope || this.delivery.id, stepName);
    await this.store.confirmLease().catch((error: Error) => Promise.reject(this.calls.halt(error)));
    this.calls.throwIfHalted();
    this.delivery.log.isMuted = false;
    return { name, key };
  }

  /**
   * JavaScript cannot stop a function. After its timeout, the step waits until it has ended or is stuck, so that neither a retry nor a
   * compensation runs beside it. If it returns a value in that time, it has succeeded.
   */
  async #callWithSignal(step: RunningStep, fn: StepFunction, { timeout }: StepPolicy): Promise<unknown> {
    const attempt = this.delivery.control.signal;
    const control = new AbortController();
    const stopListening = onAbort(attempt, () => control.abort(attempt.reason));
    let countdown: Countdown | undefined;
    let timedOut: StepTimeout | undefined;
    try {
      return await new Promise((resolve, reject) => {
        const giveUp = (error: StepTimeout) => {
          this.delivery.logger.warn("a step's function ignores its signal, and is left running", {
            ...this.delivery.logFields,
            step: step.name,
          });
          reject(error);
        };
        countdown =
          timeout &&
          new Countdown(durationMs(timeout), () => {
            const error = (timedOut = new StepTimeout(`timed out after ${durationMs(timeout)} ms`));
            countdown = new Countdown(this.delivery.stuckAfterMs ?? stuckAfterTimeoutMs, () => giveUp(error));
            control.abort(error);
          });
        this.calls.runFunction(step, () => fn(step.key, control.signal)).then(resolve, reject);
      });
    } catch (error) {
      throw timedOut ?? error;
    } finally {
      countdown?.stop();
      stopListening();
    }
  }

  /** The end of the attempt is not a failure of the step, and neither is a request to end it. */
  #isFailure(error: unknown): boolean {
    const endsAttempt = (one: unknown) => [Snooze, Release, Suspended].some((type) => one instanceof type) || one === this.calls.halted;
    return !this.delivery.control.signal.aborted && !causesAndMembers(error).filter(Boolean).some(endsAttempt);
  }

  #encode(value: unknown): Uint8Array {
    const bytes = encodePlainJson(value, "result", "return plain JSON, and restore the value after the step");
    if (bytes.length > maxResultBytes) {
      throw new RangeError(`its result has ${bytes.length} bytes; the limit is ${maxResultBytes}`);
    }
    return bytes;
  }

  #check<T>(name: string, encode: () => T): T {
    try {
      return encode();
    } catch (cause) {
      throw this.calls.refuse(`cannot record durable step "${name}"`, cause);
    }
  }
}

/** A function without a policy gets no signal, because it may have an optional second parameter. */
type PlainFunction = (key: string) => unknown;

/** Returns the key of a step's effects, which is the same in all SDKs. */
async function stepKey(scope: string, name: string): Promise<string> {
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(`${scope}\0${name}`));
  return `step:${Array.from(new Uint8Array(hash, 0, 16), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}
