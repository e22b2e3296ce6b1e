import { fromBinary, toBinary, type DescMethodUnary } from "@bufbuild/protobuf";
import { EmptySchema } from "@bufbuild/protobuf/wkt";
import { createClient, createContextKey, createContextValues, type Client, type Interceptor, type Transport } from "@connectrpc/connect";
import { transportsTo, type Endpoints } from "../endpoint.js";
import { withFailoverEpoch } from "../epoch.js";
import { WorkerService } from "../gen/carillon/v1/worker_service_pb.js";
import type { NegotiatingTransport } from "../negotiate.js";
import { RetryingTransport } from "../retry.js";
import { ExchangeConnection, exchangePath } from "./exchange-connection.js";
import { packError, sharedNow, type Call, type HeaderList, type Reply } from "./protocol.js";

const urlKey = createContextKey("");
const setUrl: Interceptor = (next) => (request) => next({ ...request, url: request.contextValues.get(urlKey) });
/** Any message passes through this method unchanged, as the unknown fields of an empty one. */
const opaque: DescMethodUnary = { ...WorkerService.method.claim, input: EmptySchema, output: EmptySchema };

/** The lease thread's connections. */
export class Network {
  /** For the thread's own calls, with failover. Interceptors cannot run here, so it repeats what they did to the worker's last call. */
  readonly workers: Client<typeof WorkerService>;
  readonly #endpoints: Endpoints;
  readonly #nodes: NegotiatingTransport[];
  readonly #baseUrls: string[];
  readonly #calls = new Map<number, { abort(): void }>();
  /** By run, and then by node. */
  readonly #exchangeConnections = new Map<number, ExchangeConnection[]>();
  #header: HeaderList = [];

  constructor(endpoints: Endpoints) {
    this.#endpoints = endpoints;
    this.#nodes = transportsTo(endpoints, [setUrl]);
    this.#baseUrls = endpoints.nodes.map((node) => node.baseUrl);
    const own = this.#nodes.map((node, i): Transport => ({
      stream: node.stream,
      unary: (method, signal, timeoutMs, added, input) => {
        const header = new Headers(this.#header);
        new Headers(added).forEach((value, name) => header.set(name, value));
        const url = `${this.#baseUrls[i]}/${method.parent.typeName}/${method.name}`;
        return node.unary(method, signal, timeoutMs, header, input, createContextValues().set(urlKey, url));
      },
    }));
    this.workers = createClient(WorkerService, new RetryingTransport(withFailoverEpoch(own), () => {}, { spread: false }));
  }

  /** Makes a call for the application. */
  async relay(request: Call): Promise<Reply> {
    const { id, node, url, header } = request;
    const baseUrl = /^(.*)\/carillon\.v1\.(Worker|Exchange)Service\//.exec(url)?.[1];
    if (baseUrl) {
      this.#header = header;
      this.#baseUrls[node] = baseUrl;
    }
    try {
      const connection = this.#exchangeConnectionFor(request);
      const response = await (connection?.isReady ? this.#exchange(request, connection) : this.#send(request));
      return { type: "response", id, ...response, receivedAt: sharedNow() };
    } catch (error) {
      return { type: "failure", id, error: packError(error) };
    } finally {
      this.#calls.delete(id);
    }
  }

  /** Returns the connection that can carry a call once it is ready, and opens it if necessary. */
  #exchangeConnectionFor({ node, url, header, claim }: Call): ExchangeConnection | undefined {
    const { nodes, protocol, readMaxBytes } = this.#endpoints;
    const { baseUrl, proxy } = nodes[node]!;
    if (!claim || proxy || protocol !== "connect" || url !== baseUrl + exchangePath) {
      return undefined;
    }
    const connections = this.#exchangeConnections.get(claim.run) ?? [];
    this.#exchangeConnections.set(claim.run, connections);
    const connection = (connections[node] ??= new ExchangeConnection(baseUrl, this.#nodes[node]!.secureContext, readMaxBytes));
    connection.open(header);
    return connection;
  }

  #exchange({ id, header, body, timeoutMs }: Call, connection: ExchangeConnection) {
    this.#calls.set(id, connection);
    return connection.exchange(header, body, timeoutMs);
  }

  async #send(call: Call) {
    const { url, header, body, timeoutMs } = call;
    const node = this.#nodes[call.node]!;
    const controller = new AbortController();
    const { signal } = controller;
    this.#calls.set(call.id, controller);
    const response = await node.unary(opaque, signal, timeoutMs, header, fromBinary(EmptySchema, body), createContextValues().set(urlKey, url));
    return { header: [...response.header], trailer: [...response.trailer], body: toBinary(opaque.output, response.message) };
  }

  abort(id: number): void {
    this.#calls.get(id)?.abort();
  }

  closeRun(run: number): void {
    this.#exchangeConnections.get(run)?.forEach((connection) => connection.abort());
    this.#exchangeConnections.delete(run);
  }

  disconnect(): void {
    this.#exchangeConnections.forEach((_, run) => this.closeRun(run));
    this.#nodes.forEach((node) => node.close());
  }
}
