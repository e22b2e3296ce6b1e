/** Gives processes and threads one interface. */
import { spawn } from "node:child_process";
import { Worker } from "node:worker_threads";
import { runProgram, threadBootstrap } from "../bootstrap.js";
import { killAtExit } from "../exit.js";
import { program } from "../gen/isolate-program.js";
import type { FromChild, ToChild } from "./protocol.js";

export interface Spawned {
  send(message: ToChild): void;
  kill(): void;
  /** Sets whether it keeps the worker's process alive. */
  setBusy(isBusy: boolean): void;
}

export type Spawn = (onMessage: (message: FromChild) => void, onExit: (error: Error) => void) => Spawned;

/** A supervisor may signal every process of a service, but it is the worker that decides when its children end. */
const stopSignals = ["SIGINT", "SIGTERM", "SIGHUP"];
const processBootstrap = `${JSON.stringify(stopSignals)}.forEach((signal) => process.on(signal, () => {})); process.once("message", ${runProgram})`;
/** How long the last messages of a process that has exited may take. */
const drainMs = 100;
/** A thread that takes longer to terminate is in a system call or in native code. */
const terminateMs = 1000;

/** Returns the flags of Node.js, such as loaders and heap limits, without those that select what it runs or that open a port. */
function inheritedFlags(): string[] {
  let isDropped = false;
  return process.execArgv.filter((arg) => {
    isDropped = arg.startsWith("-") ? /^(-e|-p|-pe|-i)$|^--(eval|print|interactive|input-type|inspect|debug-port|test|watch)/.test(arg) : isDropped;
    return !isDropped;
  });
}

export const spawnProcess: Spawn = (onMessage, onExit) => {
  // A process group of its own lets the handler's subprocesses be killed with it.
  const detached = process.platform !== "win32";
  const child = spawn(process.execPath, [...inheritedFlags(), "--eval", processBootstrap], {
    detached,
    stdio: ["ignore", "inherit", "inherit", "ipc"],
    serialization: "advanced",
  });
  const send = (message: ToChild | string) => child.connected && child.send(message, () => {}); // A failure is followed by "exit".
  const kill = () => {
    try {
      process.kill(detached ? -child.pid! : child.pid!, "SIGKILL");
    } catch {
      // It has ended already.
    }
  };
  child.on("message", onMessage).on("error", onExit);
  child.on("exit", (code, signal) => {
    if (detached) {
      kill();
    }
    const message = `the handler's process ${signal ? `was killed by ${signal}` : `exited with code ${code}`}`;
    const end = () => onExit(Object.assign(new Error(message), { wasStopped: stopSignals.includes(signal ?? "") }));
    return child.connected ? setTimeout(end, drainMs) : end();
  });
  send(program);
  return { send, kill, setBusy: (isBusy) => [child, child.channel].forEach((handle) => (isBusy ? handle?.ref() : handle?.unref())) };
};

export const spawnThread: Spawn = (onMessage, onExit) => {
  const thread = new Worker(threadBootstrap, { eval: true, workerData: { program } });
  let cause: unknown;
  thread.on("message", onMessage).on("error", (error) => (cause = error));
  thread.on("exit", (code) => onExit(new Error(`the handler's thread exited with code ${code}`, { cause })));
  return {
    send: (message) => thread.postMessage(message),
    kill() {
      const slow = setTimeout(() => thread.once("exit", killAtExit()), terminateMs);
      void thread.terminate().then(() => clearTimeout(slow));
    },
    setBusy: (isBusy) => (isBusy ? thread.ref() : thread.unref()),
  };
};
