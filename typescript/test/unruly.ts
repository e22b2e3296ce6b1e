// Handlers that misbehave, for workers in other processes and for isolate.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { threadId } from "node:worker_threads";
import { connect, Kind, NonRetryable, RetryAfter, route, Snooze, TimedOut, type Execution } from "@carillon-scheduler/client/node";

const leaked: Buffer[] = [];
const identity = () => `${process.pid}/${threadId}`;

/** Creates GATE.reached, and blocks the event loop until GATE exists. */
function block(gate: string, text = String(process.pid)): void {
  writeFileSync(`${gate}.reached`, text);
  while (!existsSync(gate)) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  }
}

const handlers: Record<string, (argument: string, e: Execution, signal: AbortSignal) => unknown> = {
  identity,
  echo: (argument) => argument,
  durable: (_, e) => e.run("step", () => "recorded"),
  block: (gate) => block(gate),
  blockWithSubprocess: (gate) => block(gate, String(spawn("sleep", ["600"]).pid)),
  blockWithDetached: (gate) => block(gate, String(spawn("sleep", ["600"], { detached: true, stdio: "ignore" }).pid)),
  blockWithGrandchild(gate) {
    spawn("sh", ["-c", 'trap "" TERM; sleep 600 & echo $! >"$0.reached"; wait', gate]);
    return sleep(3_600_000);
  },
  blockInSubprocess: (gate) => execFileSync("sh", ["-c", 'trap "" TERM; echo $$ >"$0.reached"; exec sleep 600', gate]),
  leaveSubprocess: () => spawn("sleep", ["600"]).pid,
  crashWithSubprocess(gate) {
    writeFileSync(`${gate}.reached`, String(spawn("sleep", ["600"]).pid));
    process.exit(3);
  },
  cleanUpAfterSubprocess(gate) {
    try {
      execFileSync("sh", ["-c", 'echo $$ >"$0.reached"; exec sleep 600', gate]);
    } finally {
      execFileSync("sh", ["-c", ': >"$0.cleaned"', gate]);
    }
  },
  cleanUpAtExit(gate) {
    process.on("exit", () => writeFileSync(`${gate}.cleaned`, ""));
    writeFileSync(`${gate}.reached`, String(process.pid));
    return sleep(3_600_000);
  },
  printAndBlock(gate) {
    ["first line", "second line é", "third line"].forEach((line) => console.error(line));
    block(gate);
  },
  async blockAndWait(gate, _, signal) {
    const signalled = Promise.all([once(process, "SIGINT"), once(process, "SIGTERM")]);
    block(gate);
    await signalled;
    await setImmediate();
    return signal.aborted ? "interrupted" : "not interrupted";
  },
  async blockOnRequest(gate) {
    while (!existsSync(`${gate}.requested`)) {
      await sleep(20);
    }
    block(gate);
  },
  pause: (_, __, signal) => sleep(1, undefined, { signal }),
  hang: () => sleep(3_600_000),
  readPipe: (path) => (execFileSync("mkfifo", [path]), readFile(path)),
  async obey(_, __, signal) {
    if (!signal.aborted) {
      await once(signal, "abort");
    }
    throw new Error(`obeyed: ${signal.reason instanceof TimedOut}`);
  },
  exit: () => process.exit(3),
  kill: () => process.kill(process.pid, "SIGKILL"),
  uncaught: () => void Promise.reject(new Error("nobody catches this")),
  leak: () => (leaked.push(Buffer.alloc(200 << 20, 1)), identity()),
  fatal: () => Promise.reject(new Error("outer", { cause: new NonRetryable("inner") })),
  snooze: () => Promise.reject(new Snooze(new Date("2030-01-01"))),
  any: () => Promise.any([Promise.reject(new Error("no mirror responds"))]),
  environment: () => ({
    globals: ["__dirname", "__filename", "exports", "module", "require"].filter((name) => name in globalThis),
    hasScript: existsSync(process.argv[1]!),
    args: process.argv.length - 2,
    flags: process.execArgv,
  }),
  bigint: () => 1n,
  resume(_, e) {
    if (e.attempt === 1) {
      e.log.info("first half", { n: 1 });
      e.setProgress("half");
      throw new RetryAfter(0, "second half");
    }
    return new TextDecoder().decode(e.progress);
  },
  async awaitChild(address, { queue }, signal) {
    return (await new Kind("identity", { queue }).enqueue(connect(address))).result({ signal });
  },
};

export default route(...Object.entries(handlers).map(([name, run]) => new Kind<string, unknown>(name).handle(run)));
