/** Finds and ends the subprocesses of isolated handlers. */
import { ChildProcess, execFileSync } from "node:child_process";
import { readdirSync, readFileSync, readlinkSync } from "node:fs";

/** What a thread reports about one of its subprocesses. A detached one is meant to outlive its parent. */
export interface SubprocessChange {
  pid: number;
  state: "attached" | "detached" | "ended";
}

/** Returns the path in /proc of the calling thread, if that lists children under the ids that this process knows them by. */
export function threadDirectory(): string | undefined {
  return attempt(() => {
    const task = readlinkSync("/proc/thread-self");
    readFileSync(`/proc/${task}/children`);
    return task.startsWith(`${process.pid}/`) ? `/proc/${task}` : undefined;
  });
}

/** Returns the processes that a thread has started, including the one of a synchronous call that it is blocked in. */
export function childrenOfThread(directory: string): number[] {
  return numbersIn(attempt(() => readFileSync(`${directory}/children`, "utf8")) ?? "");
}

/** Returns some processes and all their descendants. */
export function withDescendants(pids: number[]): number[] {
  const all = new Set(pids);
  if (all.size > 0) {
    const childrenOf = threadDirectory() ? childrenInProc : childrenInPs();
    all.forEach((pid) => childrenOf(pid).forEach((child) => all.add(child)));
  }
  return [...all];
}

/** Kills the processes that `find` returns. They are stopped first, so that none starts another that would be missed. */
export function killAll(find: () => number[]): void {
  const stopped = new Set<number>();
  for (let round = 0; round < 10; round++) {
    const found = find().filter((pid) => !stopped.has(pid));
    if (found.length === 0) {
      break;
    }
    found.forEach((pid) => stopped.add(pid));
    signalAll(found, "SIGSTOP");
  }
  signalAll([...stopped], "SIGKILL");
}

/** Ignores the processes that have ended. */
export function signalAll(pids: number[], signal: NodeJS.Signals): void {
  pids.forEach((pid) => attempt(() => process.kill(pid, signal)));
}

/**
 * Reports the subprocesses of the calling thread, which nothing else links to it once it has ended. It returns a function that waits
 * until the attached ones have ended: only this thread can collect their exit status, without which they remain as zombies.
 */
export function watchSubprocesses(report: (change: SubprocessChange) => void): () => Promise<unknown> {
  const attached = new Set<Promise<void>>();
  const watch = (child: ChildProcess, pid: number, isDetached: boolean) => {
    report({ pid, state: isDetached ? "detached" : "attached" });
    const ended = new Promise<void>((resolve) => child.once("exit", () => resolve()));
    if (!isDetached) {
      attached.add(ended);
    }
    void ended.then(() => {
      attached.delete(ended);
      report({ pid, state: "ended" });
    });
  };
  // Every asynchronous way to start a process calls this method. Its events would come too late if the handler then blocks.
  const prototype = ChildProcess.prototype as ChildProcess & { spawn: (this: ChildProcess, options: { detached?: boolean }) => unknown };
  const { spawn } = prototype;
  prototype.spawn = function (options) {
    const result = spawn.call(this, options);
    if (this.pid !== undefined) {
      watch(this, this.pid, options.detached === true);
    }
    return result;
  };
  return () => Promise.all(attached);
}

function childrenInProc(pid: number): number[] {
  const threads = attempt(() => readdirSync(`/proc/${pid}/task`)) ?? [];
  return threads.flatMap((thread) => childrenOfThread(`/proc/${pid}/task/${thread}`));
}

function childrenInPs(): (pid: number) => number[] {
  const list = () => execFileSync("ps", ["-A", "-o", "pid=", "-o", "ppid="], { encoding: "utf8", stdio: "pipe", timeout: 2000 });
  const rows = ((process.platform !== "win32" && attempt(list)) || "").split("\n").map(numbersIn);
  return (pid) => rows.filter(([, parent]) => parent === pid).map(([child]) => child!);
}

function numbersIn(text: string): number[] {
  return (text.match(/\d+/g) ?? []).map(Number);
}

function attempt<T>(fn: () => T): T | undefined {
  try {
    return fn();
  } catch {
    return undefined;
  }
}
