/** The HTTP server of the health probe. */
import { once } from "node:events";
import { createServer, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface ListenAddress {
  /** Undefined means every interface. */
  host: string | undefined;
  port: number;
}

/** What the application's thread reports to the probe's, several times a second. */
export interface Status {
  problem: string | undefined;
  maxBlockedMs: number;
}

const maxConnections = 100;
/** How long a connection may be idle. */
const idleMs = 10_000;

/** Serves `GET /healthz`. `problem` returns the reason why the worker cannot work, if there is one. */
export async function listen(address: ListenAddress, problem: () => string | undefined): Promise<Server> {
  const server = createServer((request, response) => {
    if (request.url?.split("?")[0] !== "/healthz") {
      respond(response, 404, "not found; the probe is at /healthz");
    } else if (request.method !== "GET" && request.method !== "HEAD") {
      respond(response.setHeader("Allow", "GET, HEAD"), 405, "method not allowed");
    } else {
      const reason = problem();
      respond(response, reason === undefined ? 200 : 503, reason ?? "ok");
    }
  });
  server.maxConnections = maxConnections;
  server.timeout = idleMs;
  await once(server.listen(address), "listening");
  return server;
}

/** Returns the `host:port` of a server that listens. */
export function addressOf(server: Server): string {
  const { address, port } = server.address() as AddressInfo;
  return `${address.includes(":") ? `[${address}]` : address}:${port}`;
}

function respond(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, {
    "Content-Type": "text/plain; charset=utf-8",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
    Connection: "close",
  });
  response.end(`${text}\n`);
}
