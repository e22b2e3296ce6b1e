/** Connection pools that go through a forward proxy. The packages that do this are CommonJS, which breaks in an ES module bundle. */
import * as http from "node:http";
import * as https from "node:https";
import * as net from "node:net";
import { Duplex } from "node:stream";
import * as tls from "node:tls";
import { hostAndPort } from "./proxy.js";
import { proxySafeWaitMs } from "./time.js";

const pooling = { keepAlive: true, timeout: proxySafeWaitMs };
/** How long a proxy has to open a tunnel. */
const tunnelMs = 10_000;

/** Returns a pool of HTTP/1.1 connections to a URL's server. */
export function newAgent(url: URL, proxy: string | undefined): http.Agent {
  if (url.protocol === "https:") {
    return proxy ? tunnelingAgent(url, new URL(proxy)) : new https.Agent(pooling);
  }
  return proxy ? forwardingAgent(url, new URL(proxy)) : new http.Agent(pooling);
}

function dial(proxy: URL): net.Socket {
  const { host, port } = hostAndPort(proxy);
  const socket = proxy.protocol === "https:" ? tls.connect({ host, port, servername: net.isIP(host) ? undefined : host }) : net.connect(port, host);
  return socket.setNoDelay();
}

function credentials({ username, password }: URL): Record<string, string> {
  const pair = Buffer.from(decodeURIComponent(`${username}:${password}`));
  return username || password ? { "Proxy-Authorization": `Basic ${pair.toString("base64")}` } : {};
}

/** Sends requests to the proxy with absolute URLs. */
function forwardingAgent(url: URL, proxy: URL): http.Agent {
  const agent = new http.Agent(pooling) as http.Agent & { addRequest(request: http.ClientRequest, options: unknown): void };
  const add = agent.addRequest.bind(agent);
  return Object.assign(agent, {
    createConnection: () => dial(proxy),
    addRequest(request: http.ClientRequest, options: unknown) {
      request.path = url.origin + request.path;
      Object.entries(credentials(proxy)).forEach(([name, value]) => request.setHeader(name, value));
      add(request, options);
    },
  });
}

/** Makes TLS connections inside CONNECT tunnels. */
function tunnelingAgent(url: URL, proxy: URL): http.Agent {
  const path = `${url.hostname}:${hostAndPort(url).port}`;
  return Object.assign(new https.Agent(pooling), {
    createConnection(options: tls.ConnectionOptions, done: (error: Error | null, socket?: Duplex) => void) {
      const headers = { Host: path, Connection: "keep-alive", ...credentials(proxy) };
      const request = http.request({ method: "CONNECT", path, headers, createConnection: () => dial(proxy) });
      const timer = setTimeout(() => request.destroy(new Error(`the proxy ${proxy.host} did not connect to ${path} in time`)), tunnelMs);
      request.on("close", () => clearTimeout(timer)).on("error", done);
      request.on("connect", ({ statusCode = 0 }, socket) => {
        if (statusCode >= 200 && statusCode < 300) {
          done(null, tls.connect({ ...options, socket }));
        } else {
          socket.destroy();
          done(null, replay(statusCode));
        }
      });
      request.end();
    },
  });
}

/** Returns a connection that discards a request and responds with the proxy's status, which decides whether the call is retried. */
function replay(status: number): Duplex {
  const connection = new Duplex({ read() {}, write: (_chunk, _encoding, written) => written() });
  connection.push(`HTTP/1.1 ${status} Refused\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`);
  connection.push(null);
  return Object.assign(connection, { readyState: "open", setTimeout: () => connection });
}
