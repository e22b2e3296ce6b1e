/** Gives processes and threads one interface. */
import { spawn } from "node:child_process";
import { Worker } from "node:worker_threads";
import { runProgram, threadBootstrap } from "../bootstrap.js";
import { killAtExit } from "../exit.js";
import { program } from "../gen/isolate-program.js";
import { stopSignals } from "../shutdown.js";
import { unwrapMessage, wrapMessage } from "./channel.js";
import type { FromChild, ToChild } from "./protocol.js";
import { childrenOfThread, killAll, signalAll, withDescendants } from "./subprocesses.js";

export interface Spawned {
  send(message: ToChild): void;
  /** Asks it to exit. That ends its subprocesses too, except those that were started as detached. */
  exit(): void;
  kill(): void;
  /** Returns its subprocesses and their descendants. */
  subprocesses(): number[];
  /** Sets whether it keeps the worker's process alive. */
  setBusy(isBusy: boolean): void;
}

export type Spawn = (onMessage: (message: FromChild) => void, onExit: (error: Error) => void) => Spawned;

/** A supervisor may signal every process of a service, but it is the worker that decides when its children end. */
const processBootstrap = `${JSON.stringify(stopSignals)}.forEach((signal) => process.on(signal, () => {})); process.once("message", ${runProgram})`;
/** By default, Bun would report an unhandled rejection only after the job has succeeded. */
const runtimeFlags = process.versions.bun ? ["--unhandled-rejections=throw"] : [];
/** How long the last messages of a process that has exited may take. */
const drainMs = 100;
/** A thread that takes longer to terminate is in a system call or in native code. */
const terminateMs = 1000;

/** Returns the flags of Node.js, such as loaders and heap limits, without those that select what it runs or that open a port. */
function inheritedFlags(): string[] {
  const ownFlag = /^(-e|-p|-pe|-i|--hot)$|^--(eval|print|interactive|input-type|inspect|debug-port|test|watch)/;
  let isDropped = false;
  return process.execArgv.filter((arg) => {
    isDropped = arg.startsWith("-") ? ownFlag.test(arg) : isDropped;
    return !isDropped;
  });
}

export const spawnProcess: Spawn = (onMessage, onExit) => {
  // A process group of its own lets the handler's subprocesses be killed with it.
  const detached = process.platform !== "win32";
  // Deno's imitation of --eval cannot import modules.
  const flags = process.versions.deno ? ["eval"] : [...runtimeFlags, ...inheritedFlags(), "--eval"];
  const child = spawn(process.execPath, [...flags, processBootstrap], {
    detached,
    stdio: ["ignore", "inherit", "inherit", "ipc"],
    serialization: "advanced",
  });
  const post = (message: object | string) => child.connected && child.send(message, () => {}); // A failure is followed by "exit".
  const send = (message: ToChild) => post(wrapMessage(message));
  const kill = () => signalAll(child.pid === undefined ? [] : [detached ? -child.pid : child.pid], "SIGKILL");
  const isRunning = () => child.pid !== undefined && child.exitCode === null && child.signalCode === null;
  child.on("message", (message: FromChild) => onMessage(unwrapMessage(message)));
  child.on("error", (error) => child.pid === undefined && onExit(error)); // If it has started, "exit" follows.
  child.on("exit", (code, signal) => {
    if (detached) {
      kill();
    }
    const message = `the handler's process ${signal ? `was killed by ${signal}` : `exited with code ${code}`}`;
    const end = () => {
      if (child.connected) {
        child.disconnect(); // Deno keeps the channel of a killed process open, which would keep the worker alive.
      }
      onExit(Object.assign(new Error(message), { wasStopped: signal !== null && stopSignals.includes(signal) }));
    };
    return child.connected ? setTimeout(end, drainMs) : end();
  });
  post(program);
  return {
    send,
    exit: () => send({ carillon: "exit" }),
    kill,
    subprocesses: () => (isRunning() ? withDescendants([child.pid!]).slice(1) : []),
    // In Bun, the channel has no such methods.
    setBusy: (isBusy) => [child, child.channel].forEach((handle) => handle?.[isBusy ? "ref" : "unref"]?.()),
  };
};

export const spawnThread: Spawn = (onMessage, onExit) => {
  const thread = new Worker(threadBootstrap, { eval: true, workerData: { program } });
  const subprocesses = new Map<number, string>();
  const killAttached = () => killAll(() => withDescendants([...subprocesses.keys()].filter((pid) => subprocesses.get(pid) === "attached")));
  let directory: string | undefined;
  let cause: unknown;
  thread.on("error", (error) => (cause = error));
  thread.on("message", (message: FromChild | null) => {
    switch (message?.carillon) {
      case "subprocess":
        return message.state === "ended" ? subprocesses.delete(message.pid) : subprocesses.set(message.pid, message.state);
      case "output":
        return process[message.stream].write(message.chunk);
      case "started":
        directory = message.threadDirectory;
    }
    return onMessage(message!);
  });
  thread.on("exit", (code) => {
    killAttached();
    subprocesses.clear();
    directory = undefined;
    onExit(new Error(`the handler's thread exited with code ${code}`, { cause }));
  });
  return {
    send: (message) => thread.postMessage(message),
    exit() {
      killAttached();
      thread.postMessage({ carillon: "exit" } satisfies ToChild);
    },
    kill() {
      const slow = setTimeout(() => thread.once("exit", killAtExit()), terminateMs);
      void thread.terminate().then(() => clearTimeout(slow));
    },
    subprocesses: () => withDescendants([...subprocesses.keys(), ...(directory ? childrenOfThread(directory) : [])]),
    setBusy: (isBusy) => (isBusy ? thread.ref() : thread.unref()),
  };
};
