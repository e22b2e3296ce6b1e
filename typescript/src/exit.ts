/** Ends a process that has stuck handlers, for Node.js. */

/** How long the application has to clean up after its worker has ended. */
const cleanupMs = 10_000;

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
    // A file operation that hangs occupies a thread of the pool.
    if (process.getActiveResourcesInfo().some((type) => type.startsWith("FSReq"))) {
      process.kill(process.pid, "SIGKILL");
    }
  });
}
