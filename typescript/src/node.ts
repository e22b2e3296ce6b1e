/** The client for Node.js, 20 or newer. */
import { hostname } from "node:os";
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
  Http2SessionManager,
} from "@connectrpc/connect-node";
import { interceptorsFor } from "./auth.js";
import { Carillon, parseAddresses, readMaxBytes, type ConnectOptions } from "./client.js";
import { NegotiatingTransport } from "./negotiate.js";
import { sessionOptions, type TlsOptions } from "./tls.js";
import { Worker, type Handler, type WorkerConfig } from "./worker.js";

export * from "./index.js";
export type { TlsOptions };

export interface NodeOptions extends ConnectOptions {
  /** How calls are sent. Where a proxy requires HTTP/1.1, `grpc` becomes `grpc-web`. Default: `connect`. */
  protocol?: "connect" | "grpc" | "grpc-web";
  /** Configures `https` connections. With it, an address without a scheme uses `https`. */
  tls?: TlsOptions;
}

const transports = { connect: createConnectTransport, grpc: createGrpcTransport, "grpc-web": createGrpcWebTransport };

/**
 * Makes a client of the nodes at `addresses`: `host:port` or URLs with commas between, tried in turn when one is unavailable.
 * Empty: the environment's `CARILLON_ADDR`, else `127.0.0.1:7070`. It does not connect. Throws if an address is malformed, or the protocol unknown.
 */
export function connect(addresses = "", options: NodeOptions = {}): Carillon {
  const make = transports[options.protocol ?? "connect"];
  if (make === undefined) {
    throw new TypeError(`protocol ${options.protocol}: want connect, grpc or grpc-web`);
  }
  const urls = parseAddresses(addresses || process.env.CARILLON_ADDR || "127.0.0.1:7070", options.tls ? "https" : "http");
  const interceptors = interceptorsFor(urls, options);
  const tls = sessionOptions(options.tls);
  // A peer that vanished without a word is noticed by a ping: soon, if its calls can go to another.
  const pings = urls.length > 1 ? { pingIntervalMs: 3_000, pingTimeoutMs: 2_000 } : { pingIntervalMs: 15_000, pingTimeoutMs: 5_000 };
  const makeHttp1 = make === createConnectTransport ? createConnectTransport : createGrpcWebTransport;
  const nodes = urls.map((baseUrl) => {
    // Payloads are small or opaque, and the network is near: gzip costs more than it saves.
    const common = { baseUrl, useBinaryFormat: true, readMaxBytes, interceptors, acceptCompression: [] };
    const session = new Http2SessionManager(baseUrl, pings, tls);
    return new NegotiatingTransport({
      url: new URL(baseUrl),
      secureContext: tls?.secureContext,
      session,
      http2: make({ ...common, httpVersion: "2", sessionManager: session }),
      makeHttp1: (nodeOptions) => makeHttp1({ ...common, httpVersion: "1.1", nodeOptions }),
    });
  });
  return new Carillon(nodes, () => nodes.forEach((node) => node.close()), options.onWarning);
}

/**
 * Runs a worker until SIGINT, SIGTERM or SIGHUP: then it claims no more and lets handlers finish, as {@link Worker.run} says.
 * A second signal ends its grace. The worker's name is the host's and the process id unless the configuration has one.
 */
export async function work(carillon: Carillon, config: WorkerConfig, handler: Handler): Promise<void> {
  const name = `${hostname().replace(/[^A-Za-z0-9.-]/g, "-").slice(0, 100)}-${process.pid}`;
  const worker = new Worker(carillon, { name, ...config }, handler);
  const stop = new AbortController();
  const hurry = new AbortController();
  const signalled = () => (stop.signal.aborted ? hurry : stop).abort();
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
  signals.forEach((signal) => process.on(signal, signalled));
  try {
    await worker.run(stop.signal, hurry.signal);
  } finally {
    signals.forEach((signal) => process.off(signal, signalled));
  }
}
