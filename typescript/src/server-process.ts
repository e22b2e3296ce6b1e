/** The `carillon serve` process behind a test server. */
import { spawn } from "node:child_process";
import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { sleep } from "./time.js";

/** How long a server may take to become ready. */
const startMs = 120_000;
/** How much of the end of the server's log is kept for error messages. */
const logChars = 16 << 10;

/** The servers that are running. They are killed when this process exits, so that a test that crashes leaves none behind. */
const running = new Set<() => void>();

function killAll(): void {
  running.forEach((kill) => kill());
}

export interface ServerProcess {
  address: string;
  /** Kills the process and waits for it. */
  kill(): Promise<void>;
}

/** Starts a server on a data directory, and waits until it is ready. */
export async function serve(binary: string, data: string, flags: string[]): Promise<ServerProcess> {
  const addressFile = join(data, "address");
  await rm(addressFile, { force: true });
  // The developer's own settings must not configure the server.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("CARILLON_")));
  const child = spawn(binary, ["serve", "--data", data, ...flags], { env, stdio: ["ignore", "ignore", "pipe"] });
  let log = "";
  child.stderr.setEncoding("utf8").on("data", (chunk: string) => (log = (log + chunk).slice(-logChars)));

  let failure: Error | undefined;
  const sendKill = () => child.kill("SIGKILL");
  if (running.add(sendKill).size === 1) {
    process.on("exit", killAll);
  }
  child.on("error", (cause) => {
    failure = new Error(`cannot run ${binary} (${cause.message}); put carillon on PATH or set CARILLON_BINARY`, { cause });
  });
  const ended = new Promise<void>((resolve) =>
    child.on("close", (code, signal) => {
      failure ??= new Error(`carillon serve exited with ${code ?? signal}:\n${log}`);
      if (running.delete(sendKill) && running.size === 0) {
        process.off("exit", killAll);
      }
      resolve();
    }),
  );
  const kill = () => (sendKill(), ended);

  for (const deadline = performance.now() + startMs; failure === undefined && performance.now() < deadline; await sleep(20)) {
    const address = await readyAddress(addressFile);
    if (address !== undefined) {
      return { address, kill };
    }
  }
  const error = failure ?? new Error(`carillon serve is not ready after ${startMs} ms:\n${log}`);
  await kill();
  throw error;
}

async function readyAddress(addressFile: string): Promise<string | undefined> {
  try {
    const address = (await readFile(addressFile, "utf8")).trim();
    if (address === "") {
      return undefined;
    }
    const response = await fetch(`http://${address}/readyz`, { signal: AbortSignal.timeout(5000) });
    await response.arrayBuffer();
    return response.ok ? address : undefined;
  } catch {
    return undefined; // It does not listen yet.
  }
}
