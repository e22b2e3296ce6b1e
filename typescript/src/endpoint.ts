/** The connections to a cluster's nodes, for Node.js. */
import { fromBinary, toBinary, type DescMethodUnary } from "@bufbuild/protobuf";
import { EmptySchema } from "@bufbuild/protobuf/wkt";
import { createContextKey, createContextValues, type Interceptor, type UnaryResponse } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { decodeResponse, encodeCall, type Call, type EncodedRequest, type EncodedResponse } from "./call.js";
import { WorkerService } from "./gen/carillon/v1/worker_service_pb.js";
import { ConnectionPool } from "./http1/pool.js";
import { NegotiatingTransport } from "./negotiate.js";
import { sessionOptions, type TlsOptions } from "./tls.js";

const transports = { connect: createConnectTransport, grpc: createGrpcTransport, "grpc-web": createGrpcWebTransport };

const urlKey = createContextKey("");
const setUrl: Interceptor = (next) => (request) => next({ ...request, url: request.contextValues.get(urlKey) });
/** Any message passes through this method unchanged, as the unknown fields of an empty one. */
const opaque: DescMethodUnary = { ...WorkerService.method.claim, input: EmptySchema, output: EmptySchema };

/** How to reach the nodes. It is plain data, so that a thread can make the same connections. */
export interface Endpoints {
  nodes: { baseUrl: string; proxy: string | undefined }[];
  protocol: keyof typeof transports;
  tls: TlsOptions | undefined;
  readMaxBytes: number;
}

/** The connections to one address. A call uses the pool if it can, and otherwise Connect's transport. */
export class Endpoint {
  readonly #transport: NegotiatingTransport;
  readonly #pool: ConnectionPool | undefined;

  constructor(transport: NegotiatingTransport, pool: ConnectionPool | undefined) {
    this.#transport = transport;
    this.#pool = pool;
  }

  async call(call: Call): Promise<UnaryResponse> {
    return decodeResponse(call.method, await this.send(encodeCall(call), call.signal));
  }

  send(request: EncodedRequest, signal: AbortSignal | undefined): Promise<EncodedResponse> {
    return this.#pool?.trySend(request, signal) ?? this.#sendWithConnect(request, signal);
  }

  close(): void {
    this.#transport.close();
    this.#pool?.close();
  }

  async #sendWithConnect(request: EncodedRequest, signal: AbortSignal | undefined): Promise<EncodedResponse> {
    const { url, header, body, timeoutMs } = request;
    const context = createContextValues().set(urlKey, url);
    const response = await this.#transport.unary(opaque, signal, timeoutMs, header, fromBinary(EmptySchema, body), context);
    this.#pool?.noteMiss(request);
    return { header: [...response.header], trailer: [...response.trailer], body: toBinary(opaque.output, response.message) };
  }
}

/** Returns an endpoint for each node. It does not connect. */
export function endpointsTo({ nodes, protocol, tls, readMaxBytes }: Endpoints): Endpoint[] {
  const make = transports[protocol];
  if (make === undefined) {
    throw new TypeError(`protocol ${protocol}: want connect, grpc or grpc-web`);
  }
  const secure = sessionOptions(tls);
  const secureContext = secure?.secureContext;
  // A peer that vanished without a word is noticed by a ping: soon, if its calls can go to another.
  const pings = nodes.length > 1 ? { pingIntervalMs: 3_000, pingTimeoutMs: 2_000 } : { pingIntervalMs: 15_000, pingTimeoutMs: 5_000 };
  const makeHttp1 = protocol === "connect" ? createConnectTransport : createGrpcWebTransport;
  return nodes.map(({ baseUrl, proxy }) => {
    // Payloads are small or opaque, and the network is near: gzip costs more than it saves.
    const common = { baseUrl, useBinaryFormat: true, readMaxBytes, interceptors: [setUrl], acceptCompression: [] };
    const session = new Http2SessionManager(baseUrl, pings, secure);
    const transport = new NegotiatingTransport({
      url: new URL(baseUrl),
      proxy,
      secureContext,
      session,
      http2: make({ ...common, httpVersion: "2", sessionManager: session }),
      makeHttp1: (nodeOptions) => makeHttp1({ ...common, httpVersion: "1.1", nodeOptions }),
    });
    return new Endpoint(transport, protocol === "connect" && !proxy ? new ConnectionPool(baseUrl, secureContext, readMaxBytes) : undefined);
  });
}
