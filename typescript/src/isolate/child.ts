import type { Delivery } from "../delivery.js";
import { Release, type Execution } from "../execution.js";
import { deliveryKey } from "../keys.js";
import { errorText } from "../outcome.js";
import { currentWaitObserver, type WaitObserver } from "../result-waits.js";
import { packError, unpackError, type Done, type FromChild, type ServerCall } from "./protocol.js";
import type { Spawn, Spawned } from "./spawn.js";

/** Tests extend these, so that they do not depend on the machine's speed. */
export const timing = {
  /** How long a child has to end its job, or to exit, before it is killed. */
  killAfterMs: 1000,
  /** How long a killed child may take to end. */
  exitMs: 1000,
};
/** How long a child may take to load its module. */
const loadMs = 60_000;

async function callServer(e: Delivery, call: ServerCall): Promise<unknown> {
  if (call.method === "items") {
    return e.listItems(call.step, call.pageToken);
  }
  const { store } = e.openJournal()!;
  switch (call.method) {
    case "record":
      return store.record(call.name, call.entry);
    case "poll":
      return store.poll(call.poll);
    default:
      return store[call.method]();
  }
}

/** The worker's handle on one process or thread. */
export class Child {
  /** Rejects if the module cannot be loaded. */
  readonly loaded: Promise<void>;
  jobs = 0;
  memoryBytes = 0;
  readonly #url: string;
  readonly #spawned: Spawned;
  #state: "alive" | "ending" | "ended" = "alive";
  /** Receives the response to the request in progress, or the reason why the child has ended. */
  #respond: ((end: Done | Error) => void) | undefined;
  #job: { e: Delivery; execution: Execution; observer: WaitObserver | undefined } | undefined;
  #logger: Pick<Console, "warn"> = console;
  #crash: Error | undefined;
  #killTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(spawn: Spawn, url: string) {
    this.#url = url;
    this.#spawned = spawn((message) => this.#receive(message), (error) => this.#exited(error));
    this.loaded = this.#load();
  }

  get isAlive(): boolean {
    return this.#state === "alive";
  }

  /** Runs a job. If the signal is aborted, it settles only when the handler has ended or the child is dead. */
  async run(execution: Execution, signal: AbortSignal, measuresMemory: boolean): Promise<Uint8Array | undefined> {
    const e = execution[deliveryKey];
    const { headers, payload, progress } = execution; // Middleware may have replaced them.
    const abort = () => {
      this.#spawned.send({ carillon: "abort", reason: packError(signal.reason) });
      this.#killIn(timing.killAfterMs, new Error(`the worker ended it, because it ignored its signal (${errorText(signal.reason)})`));
    };
    // Cloning a view would copy its whole buffer, which has the payloads of the other jobs too.
    const lease = { ...e.lease, headers: { ...headers }, payload: new Uint8Array(payload), progress: new Uint8Array(progress) };
    this.jobs++;
    this.#job = { e, execution, observer: currentWaitObserver() };
    this.#logger = e.logger;
    const { lingerMs, forcesReplay } = e;
    this.#spawned.send({ carillon: "run", lease, capturesLogs: e.log.onLines !== undefined, measuresMemory, lingerMs, forcesReplay });
    // The replay happens in the child, which mutes and checks it.
    e.log.isMuted = false;
    e.forcesReplay = false;
    e.isKillable = true;
    signal.addEventListener("abort", abort);
    try {
      return await this.#response();
    } finally {
      signal.removeEventListener("abort", abort);
      e.isKillable = false;
      this.#job = undefined;
    }
  }

  /** Ends a child that has no job. */
  retire(): void {
    if (this.isAlive) {
      this.#state = "ending";
      this.#spawned.send({ carillon: "exit" });
      this.#killIn(timing.killAfterMs);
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
    this.memoryBytes = end.memoryBytes ?? 0;
    if (end.error) {
      throw unpackError(end.error);
    }
    return end.result;
  }

  #killIn(ms: number, why?: Error): void {
    clearTimeout(this.#killTimer);
    this.#killTimer = setTimeout(() => {
      this.#state = "ending";
      this.#crash ??= why;
      this.#spawned.kill();
      // One that survives this, such as a thread in a system call, counts as stuck.
      this.#killTimer = setTimeout(() => this.#job && (this.#job.e.isKillable = false), timing.exitMs);
    }, ms);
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
        return this.#job && callServer(this.#job.e, message.call)
          .then((value) => ({ value }), (error) => ({ error: packError(error) }))
          .then((response) => this.isAlive && this.#spawned.send({ carillon: "response", request: message.request, ...response }));
      case "endPoll":
        return this.#job?.e.journal?.store.endPoll();
      case "journaled":
        return this.#job && Object.assign(this.#job.e, { failedStep: message.failedStep, uncountedAttempts: message.uncountedAttempts });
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
