/** The client for Node.js. */
import { hostname } from "node:os";
import { authorizationFor } from "./auth.js";
import { Carillon, parseAddresses, readMaxBytes, shouldMerge, type ConnectOptions } from "./client.js";
import { securityFromEnv } from "./environment.js";
import { exitSoon } from "./exit.js";
import type { Handler } from "./handler.js";
import { serveHealth } from "./health/probe.js";
import { Interception } from "./intercept.js";
import { openPlatformKey, serveHealthKey } from "./keys.js";
import { Connections } from "./leases/connections.js";
import { proxyFor } from "./proxy.js";
import { watchSignals } from "./signals.js";
import { HandlersStuck } from "./stuck.js";
import { asText, type TlsOptions } from "./tls.js";
import { warnOfUsage } from "./usage.js";
import type { WorkerConfig } from "./worker-setup.js";
import { Worker } from "./worker.js";

export * from "./index.js";
export { isolate, type IsolateOptions } from "./isolate/pool.js";
export type { TlsOptions };

export interface NodeOptions extends ConnectOptions {
  /** How calls are sent. Where a proxy requires HTTP/1.1, `grpc` becomes `grpc-web`. Default: `connect`. */
  protocol?: "connect" | "grpc" | "grpc-web";
  /** Configures `https` connections. With it, an address without a scheme uses `https`. */
  tls?: TlsOptions;
}

/**
 * Makes a client of the nodes at `addresses`: `host:port` or URLs with commas between, tried in turn when one is unavailable.
 * Empty: the environment's `CARILLON_ADDR`, else `127.0.0.1:7070`. It does not connect. Throws if an address is malformed, or the protocol unknown.
 */
export function connect(addresses = "", options: NodeOptions = {}): Carillon {
  const { CARILLON_TLS_CA, CARILLON_TOKEN, CARILLON_TOKEN_FILE } = process.env;
  if (!addresses && !options.tls && !options.token && (CARILLON_TLS_CA || CARILLON_TOKEN || CARILLON_TOKEN_FILE)) {
    warnOfUsage(console, "connect ignores CARILLON_TLS_CA, CARILLON_TOKEN and CARILLON_TOKEN_FILE; use connectFromEnv to read them");
  }
  const urls = parseAddresses(addresses || process.env.CARILLON_ADDR || "127.0.0.1:7070", options.tls ? "https" : "http");
  const interception = new Interception(options.interceptors ?? [], authorizationFor(urls, options));
  const nodes = urls.map((baseUrl) => ({ baseUrl, proxy: proxyFor(new URL(baseUrl)) }));
  const tls = options.tls && asText(options.tls);
  const connections = new Connections({ nodes, protocol: options.protocol ?? "connect", tls, readMaxBytes }, interception);
  const carillon = new Carillon(connections.transports, () => connections.close(), options.onWarning, options.spread, shouldMerge(options));
  Object.defineProperty(carillon, serveHealthKey, { value: serveHealth, configurable: true });
  return Object.defineProperty(carillon, openPlatformKey, { value: connections.openPlatform.bind(connections), configurable: true });
}

/**
 * Is like {@link connect}, with the command line's variables: `CARILLON_ADDR`, `CARILLON_TOKEN` or `CARILLON_TOKEN_FILE`, `CARILLON_TLS_CA`,
 * `CARILLON_TLS_CLIENT_CERT`, `CARILLON_TLS_CLIENT_KEY` and `CARILLON_ALLOW_PLAINTEXT_TOKEN`. Options take precedence.
 */
export function connectFromEnv(options: NodeOptions = {}): Carillon {
  // The function that reads CARILLON_TOKEN_FILE does not depend on its caller, so it does not prevent merging.
  return connect("", { ...options, ...securityFromEnv(options), merge: shouldMerge(options) });
}

/** The number of calls of `work` in progress. */
let working = 0;

/**
 * Runs a worker until SIGINT, SIGTERM or SIGHUP: then it claims no more and lets handlers finish, as {@link Worker.run} says.
 * A second signal, at least 200 ms later, ends its grace. Unless the configuration has them, the worker's name is the host's and the
 * process id, and its `healthAddress` is the environment's `CARILLON_HEALTH_ADDRESS`.
 *
 * If it rejects because handlers cannot be stopped, the process exits with status 1 within 10 s of the end of its last `work`.
 */
export async function work(carillon: Carillon, config: WorkerConfig, handler: Handler): Promise<void> {
  const name = `${hostname().replace(/[^A-Za-z0-9.-]/g, "-").slice(0, 100)}-${process.pid}`;
  const healthAddress = config.healthAddress ?? process.env.CARILLON_HEALTH_ADDRESS;
  const worker = new Worker(carillon, { name, ...config, healthAddress }, handler);
  const signals = watchSignals();
  working++;
  try {
    await worker.run(signals.stop, signals.hurry);
  } catch (error) {
    if (error instanceof HandlersStuck) {
      exitSoon(() => working === 0);
    }
    throw error;
  } finally {
    working--;
    signals.close();
  }
}
