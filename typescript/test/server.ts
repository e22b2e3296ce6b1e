// A real server for the tests: the binary that `make build` puts at the repository's top.
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";

const binary = process.env.CARILLON ?? "../carillon";

export interface Server {
  address: string;
  /** Ends the process at once and waits for that. */
  kill(): Promise<void>;
  /** Starts it again, on the same data. */
  start(): Promise<void>;
}

/** Starts a server that ends with the file's tests. */
export async function startServer(...args: string[]): Promise<Server> {
  const data = await mkdtemp(join(tmpdir(), "carillon-ts-"));
  const address = `127.0.0.1:${await freePort()}`;
  let child: ChildProcess;
  let log = "";
  const server: Server = {
    address,
    async kill() {
      if (child.exitCode === null && child.signalCode === null) {
        child.kill("SIGKILL");
        await once(child, "exit");
      }
    },
    async start() {
      const flags = ["--listen", address, "--data", data, "--shards", "2", ...args];
      child = spawn(binary, ["serve", ...flags], { stdio: ["ignore", "ignore", "pipe"] });
      child.stderr!.on("data", (chunk) => (log += chunk));
      await eventually(
        async () => (await fetch(`http://${address}/readyz`)).ok,
        () => `the server is ready; it says\n${log}`,
      );
    },
  };
  after(async () => {
    await server.kill();
    await rm(data, { recursive: true });
  });
  await server.start();
  return server;
}

export async function freePort(): Promise<number> {
  const listener = createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address() as AddressInfo;
  listener.close();
  await once(listener, "close");
  return port;
}

/** Polls until ask returns true, ignoring what it throws. The default limit only ends a test that hangs. */
export async function eventually(ask: () => Promise<boolean> | boolean, what: () => string, limitMs = 120_000): Promise<void> {
  const end = performance.now() + limitMs;
  for (let last: unknown; ; ) {
    try {
      if (await ask()) {
        return;
      }
    } catch (error) {
      last = error;
    }
    if (performance.now() > end) {
      throw new Error(`not within ${limitMs} ms: ${what()}`, { cause: last });
    }
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}
