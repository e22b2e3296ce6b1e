import { getDefaultResultOrder } from "node:dns";
import { MessageChannel, type MessagePort, type Worker } from "node:worker_threads";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Endpoints } from "../endpoint.js";
import { program } from "../gen/leases-program.js";
import { errorText } from "../outcome.js";
import { unguardedWarning, type BlockingLimits, type Logger } from "../platform.js";
import { StallDetector } from "../stall.js";
import { startThread } from "../thread.js";
import { clockOrigin, unpackError, type Call, type Note, type Reply, type Request, type Response } from "./protocol.js";

/** The thread pings ten times a second. After this long without a ping, it is stuck. */
const maxSilenceMs = 60_000;

/** The application's handle on a lease thread. The thread ends when it has neither runs nor calls. */
export class LeaseThread {
  /** Resolves when the thread takes calls, or has failed. */
  readonly started: Promise<void>;
  readonly #worker: Worker;
  /** The thread polls this port, so a note costs no JavaScript there until its next check. */
  readonly #notes: MessagePort;
  readonly #runs = new Map<number, Logger>();
  readonly #calls = new Map<number, (result: Response | ConnectError) => void>();
  #state: "starting" | "ready" | "ended" = "starting";
  #lastId = 0;
  readonly #pings = new StallDetector();
  #failure: string | undefined;

  constructor(endpoints: Endpoints) {
    const { port1, port2: notes } = new MessageChannel();
    const isDebugged = /--inspect|js-debug/.test(`${process.execArgv.join(" ")} ${process.env.NODE_OPTIONS}`);
    this.#notes = port1;
    const order: unknown = getDefaultResultOrder();
    const dnsOrder = typeof order === "string" ? order : "verbatim"; // Bun 1.3 returns a function.
    const settings = { endpoints, notes, isDebugged, dnsOrder, clockOrigin: clockOrigin() };
    this.#worker = startThread(program, settings, [notes]);
    this.#worker.on("exit", (code) => this.hasEnded || this.#fail(new Error(`it exited with code ${code}`)));
    this.#worker.on("message", (reply: Reply) => this.#receive(reply)).on("error", (error) => this.#fail(error));
    this.started = new Promise((resolve) => this.#worker.once("message", resolve).once("exit", () => resolve()));
  }

  get takesCalls(): boolean {
    return this.#state === "ready" && this.#runs.size > 0;
  }

  get hasEnded(): boolean {
    return this.#state === "ended";
  }

  /** Returns the reason why a thread that has kept leases no longer does. A restart would not help one that could not start. */
  problem(): string | undefined {
    return this.#failure ?? (this.#pings.isStalled() ? "the lease thread is stuck" : undefined);
  }

  /** Registers a run of a worker, and returns its id. */
  open({ name, graceMs, maxBlockedMs, maxStuck, stuckAfterMs }: BlockingLimits, logger: Logger): number {
    const run = ++this.#lastId;
    this.#runs.set(run, logger);
    this.#post({ type: "open", run, limits: { name, graceMs, maxBlockedMs, maxStuck, stuckAfterMs } });
    return run;
  }

  close(run: number): void {
    this.#runs.delete(run);
    this.#post({ type: "close", run });
    this.#endIfUnused();
  }

  /** Makes one try of a call. */
  call(call: Omit<Call, "type" | "id">, signal: AbortSignal | undefined): Promise<Response> {
    return new Promise((resolve, reject) => {
      const id = ++this.#lastId;
      const end = (result: Response | ConnectError) => {
        signal?.removeEventListener("abort", abort);
        this.#calls.delete(id);
        this.#endIfUnused();
        return result instanceof Error ? reject(result) : resolve(result);
      };
      const abort = () => {
        this.#post({ type: "abort", id });
        end(ConnectError.from(signal?.reason, Code.Canceled));
      };
      if (signal?.aborted || this.hasEnded) {
        return abort();
      }
      this.#post({ type: "call", id, ...call });
      this.#calls.set(id, end);
      signal?.addEventListener("abort", abort);
    });
  }

  /** Keeps the thread alive during a call, whose interceptors may outlast the last run. */
  async during<T>(call: () => Promise<T>): Promise<T> {
    const id = ++this.#lastId;
    this.#calls.set(id, () => {});
    try {
      return await call();
    } finally {
      this.#calls.delete(id);
      this.#endIfUnused();
    }
  }

  note(note: Note): void {
    this.#notes.postMessage(note);
  }

  disconnect(): void {
    this.#post({ type: "disconnect" });
  }

  #post(request: Request): void {
    this.#worker.postMessage(request);
  }

  #receive(reply: Reply): void {
    if (reply.type === "ping") {
      this.#state = this.hasEnded ? "ended" : "ready";
      this.#pings.expectWithin(maxSilenceMs);
      this.#post({ type: "pong" });
    } else {
      this.#calls.get(reply.id)?.(reply.type === "response" ? reply : unpackError(reply.error));
    }
  }

  #fail(error: unknown): void {
    if (this.#state === "ready") {
      this.#failure = `the lease thread has failed: ${errorText(error)}`;
    }
    this.#state = "ended";
    this.#runs.forEach((logger) => logger.warn(`${unguardedWarning}, because its lease thread has failed`, { error }));
    this.#calls.forEach((end) => end(ConnectError.from(error, Code.Unavailable)));
  }

  #endIfUnused(): void {
    if (this.#runs.size === 0 && this.#calls.size === 0) {
      this.#state = "ended";
      void this.#worker.terminate();
    }
  }
}
