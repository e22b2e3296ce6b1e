/** The program of a process or thread that runs an isolated handler, one job at a time. */
import { format } from "node:util";
import { parentPort, Worker } from "node:worker_threads";
import type { Load } from "../bootstrap.js";
import type { Delivery } from "../delivery.js";
import { enterHandler, withDurableOutcome } from "../durable/handler.js";
import { Journal } from "../durable/journal.js";
import { nodeRuntime } from "../durable/runtime.js";
import type { JournalStore } from "../durable/store.js";
import { Suspended } from "../durable/types.js";
import { Execution } from "../execution.js";
import { awaitedKey, deliveryKey } from "../keys.js";
import { resultBytes } from "../outcome.js";
import { observeWaits } from "../wait-context.js";
import type { Handler } from "../worker.js";
import { childKey, packError, unpackError, type Done, type FromChild, type ServerCall, type ToChild } from "./protocol.js";

declare const load: Load;

/** Kills the process and its subprocesses once the worker is gone. It is a thread, because the handler may block the event loop. */
const orphanWatch = (parentPid: number) => `setInterval(() => process.ppid === ${parentPid} || process.kill(-process.pid, "SIGKILL"), 250)`;

let handler: Handler;
let current: Delivery | undefined;
/** The callers that wait for the worker's responses, by the number of the request. */
const callers = new Map<number, (response: ToChild & { carillon: "response" }) => void>();
let requests = 0;

function send(message: FromChild): void {
  if (parentPort) {
    parentPort.postMessage(message);
  } else {
    process.send!(message, () => {}); // It fails only if the worker is gone.
  }
}

/** Removes the traces of `--eval`, which mislead modules that look for their directory, read arguments or start Node.js themselves. */
function hideBootstrap(args: string[]): void {
  ["__dirname", "__filename", "exports", "module", "require"].forEach((name) => Reflect.deleteProperty(globalThis, name));
  process.argv.splice(1, Infinity, process.execPath, ...args); // No module may take itself for the main one.
  if (!parentPort) {
    process.execArgv.splice(-2);
  }
}

async function loadHandler({ url, parentPid, args }: ToChild & { carillon: "load" }): Promise<undefined> {
  if (!parentPort && process.platform !== "win32") {
    // It keeps the process alive until it has killed the subprocesses.
    new Worker(orphanWatch(parentPid), { eval: true, execArgv: [], env: {} });
  }
  hideBootstrap(args);
  const exported = ((await load(url)) as { default?: { default?: unknown } }).default;
  const found = typeof exported === "function" ? exported : exported?.default; // The latter was compiled to CommonJS.
  if (typeof found !== "function") {
    throw new TypeError("its default export must be a handler, such as route(...)");
  }
  handler = found as Handler;
}

async function run({ lease, capturesLogs, lingerMs, forcesReplay }: ToChild & { carillon: "run" }): Promise<Uint8Array> {
  const e = (current = new Execution(lease)[deliveryKey]);
  // What a handler leaves running must not write to the next job.
  const forward = (message: FromChild) => current === e && send(message);
  e.hasNews = () => forward({ carillon: "progress", progress: e.news! });
  e.logger = { warn: (...args: unknown[]) => send({ carillon: "warn", text: format(...args) }) };
  const request = <T>(call: ServerCall) =>
    new Promise<T>((resolve, reject) => {
      if (current !== e) {
        throw new Error(`${call.method}: the attempt has ended`);
      }
      callers.set(++requests, ({ value, error }) => (error ? reject(unpackError(error)) : resolve(value as T)));
      send({ carillon: "request", request: requests, call });
    });
  const store: JournalStore = {
    load: () => request({ method: "load" }),
    record: (name, entry) => request({ method: "record", name, entry }),
    poll: (poll) => request({ method: "poll", poll }),
    endPoll: () => forward({ carillon: "endPoll" }),
    confirmLease: () => request({ method: "confirmLease" }),
  };
  e.lingerMs = lingerMs;
  e.forcesReplay = forcesReplay;
  e.scope = nodeRuntime.newScope(e.logger);
  e.listItems = (step, pageToken) => request({ method: "items", step, pageToken });
  e.newJournal = () => new Journal(e, store, nodeRuntime);
  if (capturesLogs) {
    e.log.onLines = () => {
      for (const { number, level, text } of e.log.unsent()) {
        forward({ carillon: "log", level, text });
        e.log.acknowledge(number);
      }
    };
  }
  try {
    const handle = () => withDurableOutcome(e, () => enterHandler(e, () => handler(e.execution, e.control.signal)));
    return resultBytes(e, await observeWaits((change) => forward({ carillon: "wait", change }), handle));
  } finally {
    if (e.journal) {
      reportJournal(e, e.journal.calls.halted);
    }
    current = undefined;
  }
}

/** The worker remembers what has halted the attempt too, because its middleware may catch the error. */
function reportJournal({ failedStep, uncountedAttempts }: Delivery, halted: Error | undefined): void {
  send({ carillon: "journaled", failedStep, uncountedAttempts });
  if (halted instanceof Suspended) {
    send({ carillon: "suspended", awaited: halted[awaitedKey] });
  } else if (halted) {
    send({ carillon: "halted", error: packError(halted) });
  }
}

function memoryBytes(): number {
  const { rss, heapUsed, external } = process.memoryUsage();
  return parentPort ? heapUsed + external : rss;
}

async function respond(work: Promise<Uint8Array | undefined>, measuresMemory: boolean): Promise<void> {
  const end: Partial<Done> = await work.then((result) => ({ result }), (error) => ({ error: packError(error) }));
  // A rejection that the handler left unhandled crashes the child first, and so does not fail the next job.
  setImmediate(() => send({ carillon: "done", ...end, memoryBytes: measuresMemory ? memoryBytes() : 0 }));
}

(parentPort ?? process).on("message", (message: ToChild) => {
  switch (message.carillon) {
    case "load":
      return void respond(loadHandler(message), false);
    case "run":
      return void respond(run(message), message.measuresMemory);
    case "abort":
      return current?.control.abort(unpackError(message.reason));
    case "response":
      callers.get(message.request)?.(message);
      return callers.delete(message.request);
    case "exit":
      process.exit();
  }
});
process.on("uncaughtExceptionMonitor", (error) => {
  if (!parentPort && process.listenerCount("uncaughtException") === 0) {
    send({ carillon: "crashed", error: packError(error) });
  }
});
Object.assign(globalThis, { [childKey]: true });
send({ carillon: "started" });
