/** The connections to a cluster's nodes, for Node.js. */
import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { NegotiatingTransport } from "./negotiate.js";
import { sessionOptions, type TlsOptions } from "./tls.js";

const transports = { connect: createConnectTransport, grpc: createGrpcTransport, "grpc-web": createGrpcWebTransport };

/** How to reach the nodes. It is plain data, so that a thread can make the same connections. */
export interface Endpoints {
  nodes: { baseUrl: string; proxy: string | undefined }[];
  protocol: keyof typeof transports;
  tls: TlsOptions | undefined;
  readMaxBytes: number;
}

/** Returns a transport for each node. It does not connect. */
export function transportsTo({ nodes, protocol, tls, readMaxBytes }: Endpoints, interceptors: Interceptor[]): NegotiatingTransport[] {
  const make = transports[protocol];
  if (make === undefined) {
    throw new TypeError(`protocol ${protocol}: want connect, grpc or grpc-web`);
  }
  const secure = sessionOptions(tls);
  // A peer that vanished without a word is noticed by a ping: soon, if its calls can go to another.
  const pings = nodes.length > 1 ? { pingIntervalMs: 3_000, pingTimeoutMs: 2_000 } : { pingIntervalMs: 15_000, pingTimeoutMs: 5_000 };
  const makeHttp1 = make === createConnectTransport ? createConnectTransport : createGrpcWebTransport;
  return nodes.map(({ baseUrl, proxy }) => {
    // Payloads are small or opaque, and the network is near: gzip costs more than it saves.
    const common = { baseUrl, useBinaryFormat: true, readMaxBytes, interceptors, acceptCompression: [] };
    const session = new Http2SessionManager(baseUrl, pings, secure);
    return new NegotiatingTransport({
      url: new URL(baseUrl),
      proxy,
      secureContext: secure?.secureContext,
      session,
      http2: make({ ...common, httpVersion: "2", sessionManager: session }),
      makeHttp1: (nodeOptions) => makeHttp1({ ...common, httpVersion: "1.1", nodeOptions }),
    });
  });
}
