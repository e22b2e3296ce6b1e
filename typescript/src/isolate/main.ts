/** The program of a process or thread that runs an isolated handler, one job at a time. */
import { format } from "node:util";
import { parentPort, Worker } from "node:worker_threads";
import type { Load } from "../bootstrap.js";
import { enterHandler, withDurableOutcome } from "../durable/handler.js";
import { Journal } from "../durable/journal.js";
import { nodeRuntime } from "../durable/runtime.js";
import type { JournalStore } from "../durable/store.js";
import { Suspended } from "../durable/types.js";
import { Execution, type ExecutionDelivery } from "../execution.js";
import { killAtExit } from "../exit.js";
import type { Handler } from "../handler.js";
import { awaitedKey, deliveryKey } from "../keys.js";
import { resultBytes } from "../outcome.js";
import { flushSentry, hasSentry, hideFromSentry, isSentryListener, sendToSentry, withSentryScopes } from "../sentry.js";
import { continueTrace, flushSpans } from "../trace.js";
import { observeWaits } from "../wait-context.js";
import { unwrapMessage, wrapMessage } from "./channel.js";
import { forwardOutput } from "./output.js";
import { childKey, packError, unpackError, type Done, type FromChild, type RunJob, type ServerCall, type ToChild } from "./protocol.js";
import { threadDirectory, watchSubprocesses } from "./subprocesses.js";

declare const load: Load;

/** Kills the process and its subprocesses once the worker is gone. It is a thread, because the handler may block the event loop. */
const orphanWatch = (parentPid: number) => `setInterval(() => process.ppid === ${parentPid} || process.kill(-process.pid, "SIGKILL"), 250)`;

let handler: Handler;
let current: ExecutionDelivery | undefined;
/** Whether the worker waits for the end of a job, which is a moment longer than `current` is set. */
let hasJob = false;
let hasCrashed = false;
/** The callers that wait for the worker's responses, by the number of the request. */
const callers = new Map<number, (response: ToChild & { carillon: "response" }) => void>();
let requests = 0;
const subprocessesEnded = parentPort ? watchSubprocesses((change) => send({ carillon: "subprocess", ...change })) : undefined;

function send(message: FromChild): void {
  if (parentPort) {
    parentPort.postMessage(message);
  } else {
    process.send!(wrapMessage(message), () => {}); // It fails only if the worker is gone.
  }
}

/** Removes the traces of `--eval`, which mislead modules that look for their directory, read arguments or start Node.js themselves. */
function hideBootstrap(args: string[]): void {
  ["__dirname", "__filename", "exports", "module", "require"].forEach((name) => Reflect.deleteProperty(globalThis, name));
  process.argv.splice(1, Infinity, process.execPath, ...args); // No module may take itself for the main one.
  if (process.execArgv.at(-2) === "--eval" && !parentPort) {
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

async function run({ lease, trace, capturesLogs, lingerMs, stuckAfterMs, forcesReplay }: RunJob): Promise<Uint8Array> {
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
    noticeStopSignal: (error) => request({ method: "noticeStopSignal", error: packError(error) }),
  };
  e.lingerMs = lingerMs;
  e.stuckAfterMs = stuckAfterMs;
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
    const enter = () => withSentryScopes(e, () => enterHandler(e, () => handler(e.execution, e.control.signal)));
    const handle = () => withDurableOutcome(e, () => continueTrace(trace, enter));
    return resultBytes(e, await observeWaits({ job: e.lease, onWait: (change) => forward({ carillon: "wait", change }) }, handle));
  } finally {
    if (e.journal) {
      reportJournal(e, e.journal.calls.halted);
    }
    current = undefined;
  }
}

/** The worker remembers what has halted the attempt too, because its middleware may catch the error. */
function reportJournal({ failedStep, lostChildren, uncountedAttempts }: ExecutionDelivery, halted: Error | undefined): void {
  send({ carillon: "journaled", report: { failedStep, lostChildren, uncountedAttempts } });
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

async function capture({ failures }: ToChild & { carillon: "capture" }): Promise<undefined> {
  await sendToSentry(failures.map((failure) => ({ ...failure, error: unpackError(failure.error) })));
}

/** Exits once the spans and events that the application has buffered are sent. */
async function exit(): Promise<void> {
  await Promise.allSettled([flushSpans(), flushSentry(), subprocessesEnded?.()]);
  process.exit();
}

/** Ends as if it were killed, but runs the listeners for "exit" first, with which libraries remove lock files and temporary files. */
async function die(): Promise<void> {
  if (parentPort) {
    await subprocessesEnded!();
  } else {
    killAtExit();
  }
  process.exit(1);
}

/** Tells the worker the cause of a crash. If that ends a job, the worker decides whether Sentry gets an event. */
function reportCrash(error: unknown): void {
  if (!process.listeners("uncaughtException").every(isSentryListener)) {
    return;
  }
  hasCrashed = true;
  send({ carillon: "crashed", error: packError(error) });
  if (hasJob && parentPort) {
    process.exit(1); // Sentry would capture the thread's "error" event.
  } else if (hasJob && hasSentry()) {
    hideFromSentry(error);
  }
}

async function respond(work: Promise<Uint8Array | undefined>, measuresMemory: boolean): Promise<void> {
  const end: Partial<Done> = await work.then(
    (result) => ({ result }),
    (error) => ({ error: packError(error) }),
  );
  // A rejection that the handler left unhandled crashes the child first, and so does not fail the next job.
  setImmediate(() => {
    hasJob = false;
    // Bun and Sentry let a process that has crashed run for a moment.
    if (!hasCrashed) {
      send({ carillon: "done", ...end, memoryBytes: measuresMemory ? memoryBytes() : 0, hasSentry: hasSentry() });
    }
  });
}

(parentPort ?? process).on("message", (received: ToChild) => {
  const message = unwrapMessage(received);
  switch (message.carillon) {
    case "load":
      return void respond(loadHandler(message), false);
    case "run":
      hasJob = true;
      return void respond(run(message), message.measuresMemory);
    case "capture":
      return void respond(capture(message), false);
    case "abort":
      return current?.control.abort(unpackError(message.reason));
    case "response":
      callers.get(message.request)?.(message);
      return callers.delete(message.request);
    case "exit":
      return void exit();
    case "die":
      return void die();
  }
});
process.on("uncaughtExceptionMonitor", reportCrash);
if (parentPort) {
  forwardOutput((stream, chunk) => send({ carillon: "output", stream, chunk }));
}
Object.assign(globalThis, { [childKey]: true });
send({ carillon: "started", threadDirectory: parentPort ? threadDirectory() : undefined });
