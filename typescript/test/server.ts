// Real servers for the tests: by default, the binary that `make build` puts at the repository's top.
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { resolve } from "node:path";
import { after } from "node:test";
import { createRouterTransport, type ConnectRouter, type Transport } from "@connectrpc/connect";
import * as testing from "@carillon-scheduler/client/testing";
import { ClusterService } from "@carillon-scheduler/client/v1";

export const binary = (process.env.CARILLON_BINARY ||= resolve("../carillon"));

export const quiet = { info() {}, warn() {}, error() {} };

/** Starts a server on the system clock, which stops with the current test or file. */
export function startServer(...flags: string[]): Promise<testing.TestServer> {
  return startVirtualServer({ realClock: true, flags });
}

/** Starts a server on a virtual clock, which stops with the current test or file. */
export async function startVirtualServer(options: testing.ServerOptions = {}): Promise<testing.TestServer> {
  const server = await testing.startServer({ workerTimeoutMs: 120_000, ...options });
  after(() => server.stop());
  return server;
}

/** The response to GetClock that lets a client use a node. */
export const currentRevision = { apiRevision: 6 };

/** Returns a node in memory that has the given routes. */
export function nodeWith(routes: (router: ConnectRouter) => void): Transport {
  return createRouterTransport((router) => routes(router.service(ClusterService, { getClock: () => currentRevision })));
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
