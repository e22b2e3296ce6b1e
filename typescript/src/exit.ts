/** Ends a process that has stuck handlers, for Node.js. */
import { spawn } from "node:child_process";
import { isSingleExecutable } from "./executable.js";

/** How long the application has to clean up after its worker has ended. */
const cleanupMs = 10_000;
/** How long the exit itself may take. */
const exitMs = 5000;

/** Makes the process kill itself when it exits, until the returned function is called. Node.js would wait for ever for a blocked thread. */
export function killAtExit(): () => void {
  const kill = () => process.kill(process.pid, "SIGKILL");
  process.on("exit", kill);
  return () => process.off("exit", kill);
}

/** Exits with an error soon, if the stuck handlers' sockets or timers keep the process alive and `isIdle` agrees. */
export function exitSoon(isIdle: () => boolean): void {
  setInterval(() => isIdle() && process.exit(1), cleanupMs).unref();
  process.on("exit", () => {
    // Node.js waits for the threads of its pool when it exits, and a file operation that hangs occupies one.
    if (process.getActiveResourcesInfo().some((type) => type.startsWith("FSReq"))) {
      process.kill(process.pid, "SIGKILL");
    }
    startWatchdog(); // That list omits some operations, such as readFile.
  });
}

/** Starts a process that kills this one after `exitMs`. It ends as soon as this one does, which closes its input. */
function startWatchdog(): void {
  if (process.versions.bun || process.versions.deno || isSingleExecutable()) {
    return;
  }
  const program = `process.stdin.on("end", process.exit).resume(); setTimeout(() => process.kill(${process.pid}, "SIGKILL"), ${exitMs})`;
  try {
    spawn(process.execPath, ["--eval", program], { stdio: ["pipe", "ignore", "ignore"], env: { ...process.env, NODE_OPTIONS: "" } });
  } catch {
    // The permission model may forbid child processes.
  }
}
