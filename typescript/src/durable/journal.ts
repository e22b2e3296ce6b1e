import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import type { Delivery } from "../delivery.js";
import type { JobSpecSchema } from "../gen/carillon/v1/job_pb.js";
import { JournalKind, JournalState, type JournalEntry, type RecordJournalItemSchema } from "../gen/carillon/v1/journal_service_pb.js";
import { decodeJson, encodeJson, findChange, findRounding } from "../json.js";
import { isTruncated, maxResultBytes, unavailableReason } from "../result.js";
import { durationFromMs } from "../time.js";
import { warnOfUsage } from "../usage.js";
import { Calls, type DurableRuntime } from "./calls.js";
import { ChildFailed, type Child, type ChildOutcome, type SignalWaitOptions } from "./types.js";

const maxNameBytes = 128;

export type NewEntry = NonNullable<MessageInitShape<typeof RecordJournalItemSchema>["entry"]>;
type Decode = (bytes: Uint8Array) => unknown;

/** Reaches the server for one attempt. It retries where that can help, so its errors end the attempt. */
export interface JournalStore {
  load(): Promise<JournalEntry[]>;
  /** Returns the stored entry, with its result. */
  record(name: string, entry: NewEntry): Promise<JournalEntry>;
}

/** Implements the durable calls of one attempt, which `Execution` documents. It is created by the first of them. */
export class Journal {
  readonly calls: Calls;
  readonly store: JournalStore;
  readonly #delivery: Delivery;
  readonly #usedNames = new Set<string>();
  readonly #children = new Map<Child, { entry: JournalEntry; decode: Decode }>();
  #loaded: Promise<Map<string, JournalEntry>> | undefined;

  constructor(delivery: Delivery, store: JournalStore, runtime: DurableRuntime | undefined) {
    this.calls = new Calls(delivery, runtime);
    this.#delivery = delivery;
    this.store = store;
  }

  async run(name: string, fn: (key: string) => unknown): Promise<unknown> {
    let entry = await this.#use(name, JournalKind.RUN);
    if (entry === undefined) {
      const value = await this.calls.runFunction({ name, key: await stepKey(this.#delivery.id, name) }, fn).catch((error) => {
        this.#usedNames.delete(name);
        throw error;
      });
      entry = await this.#record(name, () => ({ case: "run", value: { result: this.#encode(value) } }));
    }
    return this.#decode(entry, this.#fromJson);
  }

  async sleep(name: string, until: Date | number): Promise<void> {
    await this.#pass(name, JournalKind.SLEEP, () => {
      const end = until instanceof Date && until.getTime() <= 0 ? 0 : until; // The server takes no time up to 1970.
      return { case: "sleep", value: end instanceof Date ? { until: timestampFromDate(end) } : { duration: duration(end) } };
    });
  }

  async waitAny(name: string, signals: readonly string[], options: SignalWaitOptions<unknown>) {
    const entry = await this.#wait(name, { signals: [...signals] }, options);
    const { parse = (value) => value } = options;
    const decode: Decode = (bytes) => parse(bytes.length > 0 ? this.#fromJson(bytes) : true);
    return entry && { name: entry.receivedSignal, payload: this.#decode(entry, decode) };
  }

  async start(name: string, job: MessageInitShape<typeof JobSpecSchema>, decode: Decode = this.#fromJson): Promise<Child> {
    const entry = (await this.#use(name, JournalKind.CHILD)) ?? (await this.#record(name, () => ({ case: "child", value: job })));
    const result = () => this.calls.begin(async () => (await this.outcomes([child], "child"))[0]!.result());
    const child: Child = { name, jobId: entry.childJobId, result };
    this.#children.set(child, { entry, decode });
    return child;
  }

  /** A child that has ended since its entry was read still suspends the attempt, and the server then starts the next one at once. */
  async outcomes(children: readonly Child[], cause: "child" | "gather"): Promise<ChildOutcome[]> {
    const started = children.map((child) => this.#started(child));
    const pending = started.filter(({ entry }) => entry.state === JournalState.PENDING).map(({ entry }) => entry.name);
    return pending.length > 0 ? this.calls.park(pending, cause) : started.map(({ entry, decode }) => this.#outcome(entry, decode));
  }

  async first(name: string, children: readonly Child[], options: { timeoutMs?: number }): Promise<ChildOutcome | undefined> {
    const entry = await this.#wait(name, { children: children.map((child) => this.#started(child).entry.name) }, options);
    const winner = children.find((child) => child.name === entry?.finishedChild);
    if (entry && !winner) {
      throw this.calls.refuse(`"${name}" was ended by "${entry.finishedChild || entry.receivedSignal}", which is not among its children`);
    }
    return winner && (await this.outcomes([winner], "child"))[0];
  }

  #started(child: Child) {
    const started = this.#children.get(child);
    if (started === undefined) {
      throw this.calls.refuse("gather and first take the children that start has returned in this attempt; await each start");
    }
    return started;
  }

  #outcome(entry: JournalEntry, decode: Decode): ChildOutcome {
    const { name, childJobId: jobId, state, error, result } = entry;
    const read = <T>(as: (bytes: Uint8Array) => T): T => {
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
    const outcome: ChildOutcome = { name, jobId, succeeded, cancelled, error, result: () => read(decode), bytes: () => read((bytes) => bytes) };
    return outcome;
  }

  /** Returns undefined at the timeout. */
  async #wait(name: string, sources: { signals?: string[]; children?: string[] }, options: { timeoutMs?: number }) {
    const entry = await this.#pass(name, JournalKind.WAIT, () => {
      if (typeof options !== "object" || Object.keys(options).some((key) => key !== "timeoutMs" && key !== "parse")) {
        throw new TypeError("want options such as { timeoutMs: 1000 }"); // A misspelled timeout would wait for ever.
      }
      const { timeoutMs = Infinity } = options;
      return { case: "wait", value: { ...sources, timeout: timeoutMs === Infinity ? undefined : duration(timeoutMs) } };
    });
    return entry.state === JournalState.TIMED_OUT ? undefined : entry;
  }

  /** Returns a sleep or a wait that has ended. A pending one is sent again, because that is when the server finishes it. */
  async #pass(name: string, kind: JournalKind, describe: () => NewEntry): Promise<JournalEntry> {
    const loaded = await this.#use(name, kind);
    const entry = loaded && loaded.state !== JournalState.PENDING ? loaded : await this.#record(name, describe);
    return entry.state === JournalState.PENDING ? this.calls.park([name], "wait") : entry;
  }

  /** Reserves a name, and returns the entry that an earlier attempt has recorded for it. */
  async #use(name: string, kind: JournalKind): Promise<JournalEntry | undefined> {
    if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || new TextEncoder().encode(name).length > maxNameBytes) {
      throw this.calls.refuse(`a durable step needs a name of 1 to ${maxNameBytes} bytes without control characters, not ${JSON.stringify(name)}`);
    }
    if (this.#usedNames.has(name)) {
      throw this.calls.refuse(`the name "${name}" is used twice in one attempt; give each durable step its own name`);
    }
    this.#usedNames.add(name);
    const entry = (await (this.#loaded ??= this.#load())).get(name);
    this.calls.throwIfHalted();
    if (entry && entry.kind !== kind) {
      const [was, is] = [entry.kind, kind].map((one) => JournalKind[one]?.toLowerCase());
      throw this.calls.refuse(`"${name}" is recorded as a ${was}, so a ${is} needs another name`);
    }
    return entry;
  }

  async #load(): Promise<Map<string, JournalEntry>> {
    const entries = this.#delivery.lease.hasJournal ? await this.store.load().catch(this.#halt) : [];
    return new Map(entries.map((entry) => [entry.name, entry]));
  }

  #record(name: string, describe: () => NewEntry): Promise<JournalEntry> {
    try {
      return this.store.record(name, describe()).catch(this.#halt);
    } catch (cause) {
      throw this.calls.refuse(`cannot record durable step "${name}"`, cause);
    }
  }

  readonly #halt = (error: Error) => Promise.reject(this.calls.halt(error));

  #encode(value: unknown): Uint8Array {
    const bytes = encodeJson(value);
    if (bytes.length > maxResultBytes) {
      throw new RangeError(`its result has ${bytes.length} bytes; the limit is ${maxResultBytes}`);
    }
    this.#warnOfChange(findChange(value, decodeJson(bytes), "result"));
    return bytes;
  }

  #decode<T>({ name, result }: JournalEntry, decode: (bytes: Uint8Array) => T): T {
    try {
      return decode(result);
    } catch (cause) {
      throw this.calls.halt(new Error(`cannot decode the stored value of "${name}"`, { cause }));
    }
  }

  readonly #fromJson: Decode = (bytes) => {
    const value = decodeJson(bytes);
    this.#warnOfChange(findRounding(bytes));
    return value;
  };

  #warnOfChange(change: string | undefined): void {
    if (change !== undefined) {
      warnOfUsage(this.#delivery.logger, `a durable step of handler "${this.#delivery.logFields.task}": ${change}; use plain JSON`);
    }
  }
}

function duration(ms: number) {
  if (!Number.isFinite(ms)) {
    throw new RangeError(`want a number of milliseconds, is ${ms}`);
  }
  return durationFromMs(Math.max(0, ms));
}

/** Returns the key of a step's effects, which is the same in all SDKs. */
async function stepKey(executionId: string, name: string): Promise<string> {
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(`${executionId}\0${name}`));
  return `step:${Array.from(new Uint8Array(hash, 0, 16), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}
