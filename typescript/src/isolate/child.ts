import { Release } from "../attempt-errors.js";
import type { Execution, ExecutionDelivery } from "../execution.js";
import { deliveryKey, errorTypeKey } from "../keys.js";
import { typeOf } from "../origin.js";
import { errorText } from "../outcome.js";
import { currentWaitObserver, type WaitObserver } from "../result-waits.js";
import type { FinalFailure } from "../sentry.js";
import { currentTrace, withTrace, type TraceHeaders } from "../trace.js";
import { packError, unpackError, type Done, type FromChild, type ServerCall } from "./protocol.js";
import type { Spawn, Spawned } from "./spawn.js";
import { killAll, signalAll } from "./subprocesses.js";
import { timing } from "./timing.js";

/** How long a child may take to load its module. */
const loadMs = 60_000;

async function callServer(e: ExecutionDelivery, call: ServerCall, trace: TraceHeaders | undefined): Promise<unknown> {
  if (call.method === "items") {
    return e.listItems(call.step, call.pageToken);
  }
  const { store } = e.openJournal()!;
  switch (call.method) {
    case "record":
      if (call.entry.case === "child") {
        call.entry.value = withTrace(call.entry.value, trace); // OpenTelemetry may be set up only in the worker.
      }
      return store.record(call.name, call.entry);
    case "poll":
      return store.poll(call.poll);
    case "noticeStopSignal":
      return store.noticeStopSignal(unpackError(call.error));
    default:
      return store[call.method]();
  }
}

interface RunOptions {
  measuresMemory: boolean;
  killAfterMs: number;
}

/** The worker's handle on one process or thread. */
export class Child {
  /** Rejects if the module cannot be loaded. */
  readonly loaded: Promise<void>;
  jobs = 0;
  memoryBytes = 0;
  hasSentry = false;
  readonly #url: string;
  readonly #spawned: Spawned;
  #state: "alive" | "ending" | "ended" = "alive";
  /** Receives the response to the request in progress, or the reason why the child has ended. */
  #respond: ((end: Done | Error) => void) | undefined;
  #job: { e: ExecutionDelivery; execution: Execution; observer: WaitObserver | undefined; trace: TraceHeaders | undefined } | undefined;
  #logger: Pick<Console, "warn">;
  #crash: Error | undefined;
  #killTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(spawn: Spawn, url: string, logger: Pick<Console, "warn">) {
    this.#url = url;
    this.#logger = logger;
    this.#spawned = spawn((message) => this.#receive(message), (error) => this.#exited(error));
    this.loaded = this.#load();
  }

  get isAlive(): boolean {
    return this.#state === "alive";
  }

  /** Runs a job. If the signal is aborted, it settles only when the handler has ended or the child is dead. */
  async run(execution: Execution, signal: AbortSignal, { measuresMemory, killAfterMs }: RunOptions): Promise<Uint8Array | undefined> {
    const e = execution[deliveryKey];
    const { headers, payload, progress } = execution; // Middleware may have replaced them.
    let interruption: ReturnType<typeof setTimeout> | undefined;
    const abort = () => {
      interruption = this.#interruptSubprocessesIn(killAfterMs / 2);
      this.#spawned.send({ carillon: "abort", reason: packError(signal.reason) });
      this.#killIn(killAfterMs, new Error(`the worker ended it, because it ignored its signal (${errorText(signal.reason)})`));
    };
    // Cloning a view would copy its whole buffer, which has the payloads of the other jobs too.
    const lease = { ...e.lease, headers: { ...headers }, payload: new Uint8Array(payload), progress: new Uint8Array(progress) };
    this.jobs++;
    this.#job = { e, execution, observer: currentWaitObserver(), trace: currentTrace() };
    this.#logger = e.logger;
    const { lingerMs, stuckAfterMs, forcesReplay } = e;
    const trace = this.#job.trace ?? { traceparent: headers.traceparent, tracestate: headers.tracestate };
    const capturesLogs = e.log.onLines !== undefined;
    this.#spawned.send({ carillon: "run", lease, trace, capturesLogs, measuresMemory, lingerMs, stuckAfterMs, forcesReplay });
    // The replay happens in the child, which mutes and checks it.
    e.log.isMuted = false;
    e.forcesReplay = false;
    e.isKillable = true;
    signal.addEventListener("abort", abort);
    try {
      return await this.#response();
    } finally {
      signal.removeEventListener("abort", abort);
      clearTimeout(interruption);
      e.isKillable = false;
      this.#job = undefined;
    }
  }

  /** Sends events through the Sentry of a child that has no job. */
  async capture(failures: FinalFailure[]): Promise<void> {
    const packed = failures.map(({ error, tags, trace }) => ({ error: packError(error), tags, trace }));
    this.#spawned.send({ carillon: "capture", failures: packed });
    this.#killIn(timing.flushMs, new Error("it did not send its events in time"));
    await this.#response();
  }

  /** Ends a child that has no job. */
  retire(killAfterMs = timing.flushMs): void {
    if (this.isAlive) {
      this.#state = "ending";
      this.#spawned.exit();
      this.#killIn(killAfterMs);
    }
  }

  async #load(): Promise<void> {
    this.#killIn(loadMs, new Error(`it took more than ${loadMs / 1000} s`));
    try {
      await this.#response();
    } catch (cause) {
      this.retire();
      // A process cannot ignore the signal that stops the whole service until it has started.
      const type = (cause as { wasStopped?: boolean }).wasStopped ? Release : Error;
      throw new type(`isolate: cannot load ${this.#url}: ${errorText(cause)}`, { cause });
    }
  }

  async #response(): Promise<Uint8Array | undefined> {
    this.#spawned.setBusy(true);
    const end = await new Promise<Done | Error>((resolve) => (this.#respond = resolve));
    this.#respond = undefined;
    if (this.isAlive) {
      clearTimeout(this.#killTimer);
      this.#spawned.setBusy(false);
    }
    if (!("carillon" in end)) {
      throw end;
    }
    this.hasSentry = end.hasSentry;
    this.memoryBytes = end.memoryBytes ?? 0;
    if (end.error) {
      throw unpackError(end.error);
    }
    return end.result;
  }

  /** Lets a handler that waits for a subprocess, even in a synchronous call, reach its `finally`. What its cleanup starts is spared. */
  #interruptSubprocessesIn(ms: number): ReturnType<typeof setTimeout> {
    const earlier = new Set(this.#spawned.subprocesses());
    return setTimeout(() => signalAll(this.#spawned.subprocesses().filter((pid) => earlier.has(pid)), "SIGTERM"), ms);
  }

  #killIn(ms: number, why?: Error): void {
    this.#after(ms, () => {
      this.#state = "ending";
      this.#crash ??= why && Object.assign(why, { stack: String(why) });
      killAll(() => this.#spawned.subprocesses());
      this.#spawned.send({ carillon: "die" });
      this.#after(timing.listenersMs, () => this.#kill());
    });
  }

  #kill(): void {
    killAll(() => this.#spawned.subprocesses());
    this.#spawned.kill();
    // One that survives this, such as a thread in a system call, counts as stuck.
    this.#after(timing.exitMs, () => this.#job && (this.#job.e.isKillable = false));
  }

  /** Schedules the next step of killing the child. */
  #after(ms: number, step: () => void): void {
    clearTimeout(this.#killTimer);
    this.#killTimer = setTimeout(step, ms);
  }

  /** Handles a message. Others than these come from the application's own use of the channel. */
  #receive(message: FromChild | null): unknown {
    switch (message?.carillon) {
      case "started":
        return this.#spawned.send({ carillon: "load", url: this.#url, parentPid: process.pid, args: process.argv.slice(2) });
      case "done":
        return this.#respond?.(message);
      case "crashed":
        this.#state = "ending";
        return (this.#crash = unpackError(message.error));
      case "log":
        return this.#job?.e.log.write(message.level, message.text);
      case "warn":
        return this.#logger.warn(message.text);
      case "progress":
        return this.#job?.execution.setProgress(message.progress);
      case "request":
        return this.#job && callServer(this.#job.e, message.call, this.#job.trace)
          .then((value) => ({ value }), (error) => ({ error: packError(error) }))
          .then((response) => this.isAlive && this.#spawned.send({ carillon: "response", request: message.request, ...response }));
      case "endPoll":
        return this.#job?.e.journal?.store.endPoll();
      case "journaled":
        return this.#job && Object.assign(this.#job.e, message.report);
      case "suspended":
        return this.#job?.e.openJournal()?.calls.suspend(message.awaited, message.awaited.awaits[0] ?? "");
      case "halted":
        return this.#job?.e.openJournal()?.calls.halt(unpackError(message.error));
      case "wait":
        return this.#job?.observer?.(message.change);
    }
  }

  #exited(error: Error): void {
    error.cause ??= this.#crash;
    Object.defineProperty(error, errorTypeKey, { value: error.cause === undefined ? "Crash" : typeOf(error.cause) });
    error.stack = String(error); // Its frames are the worker's, not the handler's.
    if (this.#respond) {
      this.#respond(error);
    } else if (this.isAlive || this.#crash) {
      this.#logger.warn("an isolated handler has crashed between jobs", { error });
    }
    this.#state = "ended";
    clearTimeout(this.#killTimer);
  }
}
