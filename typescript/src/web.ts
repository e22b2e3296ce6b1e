/** The client for browsers, and for whatever else has fetch. */
import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";
import { authorizationFor, type Authorization } from "./auth.js";
import { Carillon, parseAddresses, shouldMerge, type ConnectOptions } from "./client.js";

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
  const authorization = authorizationFor(urls, options);
  // The token is added last, so that an interceptor that logs requests does not see it.
  const interceptors = [...(options.interceptors ?? []), ...(authorization ? [authorizer(authorization)] : [])];
  return new Carillon(
    urls.map((baseUrl) => make({ baseUrl, fetch, interceptors, useBinaryFormat: true })),
    undefined,
    options.onWarning,
    options.spread,
    shouldMerge(options),
  );
}

function authorizer(authorization: Authorization): Interceptor {
  return (next) => async (request) => {
    const header = new Headers(request.header);
    header.set("Authorization", typeof authorization === "string" ? authorization : await authorization(request.signal));
    return next({ ...request, header });
  };
}
