/** The client for browsers, and for whatever else has fetch. */
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";
import { interceptorsFor } from "./auth.js";
import { Carillon, parseAddresses, type ConnectOptions } from "./client.js";

export * from "./index.js";

export interface WebOptions extends ConnectOptions {
  /** How calls are sent. Default: `connect`. */
  protocol?: "connect" | "grpc-web";
  /** Replaces the platform's fetch, to send credentials say. */
  fetch?: typeof globalThis.fetch;
}

/**
 * Makes a client of the nodes at `addresses`: `host:port` or URLs with commas between, tried in turn when one is unavailable.
 * The server must allow the page's origin: `carillon serve --cors-origin`. Throws if an address is malformed.
 */
export function connect(addresses: string, options: WebOptions = {}): Carillon {
  const make = options.protocol === "grpc-web" ? createGrpcWebTransport : createConnectTransport;
  const { fetch } = options;
  const urls = parseAddresses(addresses);
  const interceptors = interceptorsFor(urls, options);
  return new Carillon(
    urls.map((baseUrl) => make({ baseUrl, fetch, interceptors, useBinaryFormat: true })),
    undefined,
    options.onWarning,
    options.spread,
  );
}
