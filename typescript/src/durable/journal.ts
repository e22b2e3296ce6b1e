import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import { NonRetryable } from "../attempt-errors.js";
import type { Delivery } from "../delivery.js";
import type { JobSpecSchema } from "../gen/carillon/v1/job_pb.js";
import { JournalKind, JournalState, type JournalEntry } from "../gen/carillon/v1/journal_service_pb.js";
import { causesAndMembers, errorText } from "../outcome.js";
import { decodeExactJson, decodeJson } from "../json.js";
import { isTruncated, unavailableReason } from "../result.js";
import { durationFromMs } from "../time.js";
import { currentTrace, withTrace } from "../trace.js";
import { Calls } from "./calls.js";
import { Entries } from "./entries.js";
import { Failures } from "./failures.js";
import { Functions, type StepFunction } from "./functions.js";
import { Replay } from "./replay.js";
import type { Demand } from "./request.js";
import { Sequencer } from "./sequencer.js";
import type { DurableRuntime, JournalStore, NewEntry } from "./store.js";
import { Cancelled, ChildFailed, type Child, type ChildOutcome, type RunPolicy, type SignalWaitOptions } from "./types.js";

const maxNameBytes = 128;

type Decode<T = unknown> = (bytes: Uint8Array, wasRead: boolean) => T;

/**
 * Implements the durable calls of one attempt, which `Execution` documents. It is created by the first of them. Arguments are read only
 * when an entry is recorded, because a replay may compute others.
 */
export class Journal {
  readonly calls: Calls;
  readonly store: JournalStore;
  readonly #delivery: Delivery;
  readonly #entries: Entries;
  readonly #replay: Replay;
  readonly #sequencer: Sequencer;
  readonly #functions: Functions;
  readonly #failures = new Failures();
  readonly #children = new Map<Child, Decode>();
  readonly #awaitedChildren = new Set<string>();
  /** The calls that have thrown Cancelled. Each may use its name once more. */
  readonly #cancelled = new Set<string>();
  #loaded: Promise<void> | undefined;

  constructor(delivery: Delivery, store: JournalStore, runtime: DurableRuntime | undefined) {
    this.#delivery = delivery;
    this.store = store;
    this.calls = new Calls(delivery, runtime);
    this.#entries = new Entries(delivery, store);
    this.#replay = new Replay(delivery, this.calls, this.#entries);
    this.#sequencer = new Sequencer(delivery, this.calls, this.#entries, this.#replay, store);
    this.#functions = new Functions(delivery, this.calls, this.#entries, store);
  }

  async run(step: string, fn: StepFunction, policy: RunPolicy | undefined): Promise<unknown> {
    const name = await this.#use(step, JournalKind.RUN);
    const work = async () => this.#record(name, await this.#functions.call(name, step, fn, policy));
    const onStepError = (error: unknown) => this.#failures.noteFailedTry(step, name, error);
    await this.#receive(name, { kind: "step", names: () => [name], work, lacksPolicy: policy === undefined, onStepError });
    const entry = this.#entries.get(name)!;
    this.#failures.throwIfFailed(step, entry, policy === undefined);
    return this.#decode(entry, this.#fromJson);
  }

  async sleep(name: string, until: Date | number): Promise<void> {
    await this.#pass(name, JournalKind.SLEEP, () => {
      const end = until instanceof Date && until.getTime() <= 0 ? 0 : until; // The server takes no time up to 1970.
      return { case: "sleep", value: end instanceof Date ? { until: timestampFromDate(end) } : { duration: duration(end) } };
    });
  }

  async waitAny(name: string, signals: readonly string[], options: SignalWaitOptions<unknown>) {
    const entry = await this.#wait(name, () => ({ signals: [...signals] }), options);
    const { parse = (value) => value } = options;
    const decode: Decode = (bytes, wasRead) => parse(bytes.length > 0 ? this.#fromJson(bytes, wasRead) : true);
    return entry && { name: entry.receivedSignal, payload: this.#decode(entry, decode) };
  }

  async start(name: string, job: () => MessageInitShape<typeof JobSpecSchema>, decode: Decode = this.#fromJson): Promise<Child> {
    const trace = currentTrace();
    name = await this.#use(name, JournalKind.CHILD);
    const work = async () => {
      this.#replay.usedNames.delete(name); // The name stays free if the kind refuses the argument.
      const value = withTrace(job(), trace);
      this.#replay.usedNames.add(name);
      return this.#record(name, { case: "child", value });
    };
    await this.#receive(name, { kind: "start", names: () => [name], work });
    const result = () => this.calls.begin(async () => (await this.outcomes([child], "child"))[0]!.result());
    const child: Child = { name, jobId: this.#entries.get(name)!.childJobId, result };
    this.#children.set(child, decode);
    return child;
  }

  async outcomes(children: readonly Child[], kind: "child" | "gather"): Promise<ChildOutcome[]> {
    const all = [...children];
    const names = this.#namesOf(all);
    names.forEach((name) => this.#awaitedChildren.add(name));
    await this.#sequencer.receive({ kind, names: () => names });
    return all.map((child) => this.#outcome(child));
  }

  async first(name: string, children: readonly Child[], options: { timeoutMs?: number }): Promise<ChildOutcome | undefined> {
    const all = [...children];
    const names = this.#namesOf(all);
    const entry = await this.#wait(name, () => ({ children: names }), options);
    const winner = all.find((child) => child.name === entry?.finishedChild);
    if (entry && !winner) {
      throw this.calls.refuse(`"${name}" was ended by "${entry.finishedChild || entry.receivedSignal}", which is not among its children`);
    }
    return winner && this.#outcome(winner);
  }

  /** Is called when the handler itself has thrown. Its middleware may take longer. */
  noteHandlerFailed(): void {
    this.#sequencer.gates.hasHandlerFailed = true;
  }

  /** Ends the attempt when the handler has returned or failed. It throws if a durable call has decided on another outcome. */
  async close(failure: { error: unknown } | undefined): Promise<void> {
    const hasReturned = failure === undefined && !this.calls.halted;
    // The loser of a race may be on its way to a recorded call.
    const isChecked = this.#delivery.forcesReplay && !this.#delivery.scope?.ordinaryWork().length;
    if (!this.calls.halted && !this.#delivery.control.signal.aborted) {
      this.#sequencer.gates.close(hasReturned);
    }
    await this.calls.close();
    this.store.endPoll();
    if (hasReturned && isChecked && !this.calls.halted) {
      await this.#load(); // The handler may have left out every call.
      this.#replay.checkDeterminism();
    }
    if (this.calls.halted) {
      this.#delivery.failedStep = undefined;
      throw this.calls.halted;
    }
    if (!this.#loaded) {
      return;
    }
    if (failure) {
      this.#reportFailure(failure.error);
    } else {
      const children = [...this.#awaitedChildren].map((name) => this.#entries.get(name)!);
      this.#delivery.lostChildren = children.filter(({ state }) => state === JournalState.PENDING).map(({ position }) => position);
    }
  }

  /** Names the step that a requeue may call again, and throws if another attempt could only end with the same recorded error. */
  #reportFailure(error: unknown): void {
    const failed = this.#entries.get(this.#failures.unhandledStep(error) ?? "");
    const mayBeCompensated = !failed || this.#replay.unused().some(({ position }) => position >= failed.finishOrder);
    this.#delivery.failedStep = mayBeCompensated ? undefined : failed.name;
    const { recorded, unrecorded } = this.#sequencer.gates;
    const final = [...this.#failures.replayed, ...recorded.map(({ copy }) => copy)];
    if (unrecorded.size === 0 && causesAndMembers(error).some((one) => final.includes(one))) {
      throw new NonRetryable(errorText(error), { cause: error });
    }
  }

  /** Waits for the outcome of the call that owns a name. */
  #receive(name: string, demand: Demand): Promise<void> {
    const outcome = this.#sequencer.receive(demand);
    outcome.catch((error) => error instanceof Cancelled && this.#cancelled.add(name));
    return outcome;
  }

  #namesOf(children: readonly Child[]): string[] {
    if (!children.every((child) => this.#children.has(child))) {
      throw this.calls.refuse("gather and first take the children that start has returned in this attempt; await each start");
    }
    return children.map(({ name }) => name);
  }

  #outcome(child: Child): ChildOutcome {
    const entry = this.#entries.get(child.name)!;
    const decode = this.#children.get(child)!;
    const { name, childJobId: jobId, state, error, result } = entry;
    const read = <T>(as: Decode<T>): T => {
      if (!outcome.succeeded) {
        throw new ChildFailed(outcome);
      }
      const reason = state === JournalState.TOO_LARGE ? error : isTruncated(result) ? "it was too large" : unavailableReason(result);
      if (reason !== undefined) {
        throw this.calls.refuse(`the result of child "${name}" is unavailable: ${reason}`);
      }
      return this.#decode(entry, as);
    };
    const succeeded = state === JournalState.DONE || state === JournalState.TOO_LARGE;
    const cancelled = state === JournalState.CANCELLED;
    const bytes = () => read((stored) => stored);
    const outcome: ChildOutcome = { name, jobId, succeeded, cancelled, error, result: () => read(decode), bytes };
    return outcome;
  }

  /** Returns undefined at the timeout. */
  async #wait(name: string, sources: () => { signals?: string[]; children?: string[] }, options: { timeoutMs?: number }) {
    const entry = await this.#pass(name, JournalKind.WAIT, () => {
      if (typeof options !== "object" || Object.keys(options).some((key) => key !== "timeoutMs" && key !== "parse")) {
        throw new TypeError("want options such as { timeoutMs: 1000 }"); // A misspelled timeout would wait for ever.
      }
      const { timeoutMs = Infinity } = options;
      return { case: "wait", value: { ...sources(), timeout: timeoutMs === Infinity ? undefined : duration(timeoutMs) } };
    });
    return entry.state === JournalState.TIMED_OUT ? undefined : entry;
  }

  /** Returns a sleep or a wait that has ended. If a child has ended it, the child's outcome is then known too. */
  async #pass(name: string, kind: JournalKind, describe: () => NewEntry): Promise<JournalEntry> {
    name = await this.#use(name, kind);
    const work = async () => {
      try {
        return this.#record(name, describe());
      } catch (cause) {
        throw this.calls.refuse(`cannot record durable step "${name}"`, cause);
      }
    };
    const names = () => [name, this.#entries.get(name)?.finishedChild ?? ""].filter(Boolean);
    await this.#receive(name, { kind: "wait", names, work });
    return this.#entries.get(name)!;
  }

  /** Reserves and returns the name of a call's entry, and loads the journal. */
  async #use(name: string, kind: JournalKind): Promise<string> {
    if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || new TextEncoder().encode(name).length > maxNameBytes) {
      const wanted = `a name of 1 to ${maxNameBytes} bytes without control characters`;
      throw this.calls.refuse(`a durable step needs ${wanted}, not ${JSON.stringify(name)}`);
    }
    name = this.#failures.noteCall(name);
    if (this.#replay.usedNames.has(name) && !this.#cancelled.delete(name)) {
      const remedy =
        kind === JournalKind.WAIT
          ? `to wait for a signal again, give each wait its own name, as in waitAny(\`${name} \${round}\`, ["${name}"])`
          : "give each durable step its own name";
      throw this.calls.refuse(`the name "${name}" is used twice in one attempt; ${remedy}`);
    }
    this.#replay.usedNames.add(name);
    await this.#load();
    this.calls.throwIfHalted();
    const entry = this.#entries.get(name);
    if (entry && entry.kind !== kind) {
      const [was, is] = [entry.kind, kind].map((one) => JournalKind[one]?.toLowerCase());
      throw this.calls.refuse(`"${name}" is recorded as a ${was}, so a ${is} needs another name`);
    }
    return name;
  }

  #load(): Promise<void> {
    return (this.#loaded ??= this.#entries.load().catch(this.#halt));
  }

  #record(name: string, entry: NewEntry): Promise<void> {
    return this.#entries.record(name, entry).catch(this.#halt);
  }

  readonly #halt = (error: Error) => Promise.reject(this.calls.halt(error));

  #decode<T>({ name, result, finishOrder }: JournalEntry, decode: Decode<T>): T {
    try {
      // If an earlier attempt made a call after this outcome, it has read the value.
      return decode(result, (this.#entries.loaded.at(-1)?.position ?? 0) > finishOrder);
    } catch (cause) {
      throw this.calls.halt(new Error(`cannot decode the stored value of "${name}"`, { cause }));
    }
  }

  readonly #fromJson: Decode = (bytes, wasRead) => (wasRead ? decodeJson(bytes) : decodeExactJson(bytes));
}

function duration(ms: number) {
  if (!Number.isFinite(ms)) {
    throw new RangeError(`want a number of milliseconds, is ${ms}`);
  }
  return durationFromMs(Math.max(0, ms));
}
