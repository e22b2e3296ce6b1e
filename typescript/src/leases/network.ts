import { fromBinary, toBinary, type DescMethodUnary } from "@bufbuild/protobuf";
import { EmptySchema } from "@bufbuild/protobuf/wkt";
import { createClient, createContextKey, createContextValues, type Client, type Interceptor, type Transport } from "@connectrpc/connect";
import { transportsTo, type Endpoints } from "../endpoint.js";
import { withFailoverEpoch } from "../epoch.js";
import { WorkerService } from "../gen/carillon/v1/worker_service_pb.js";
import type { NegotiatingTransport } from "../negotiate.js";
import { RetryingTransport } from "../retry.js";
import { post } from "./post.js";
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
  readonly #calls = new Map<number, AbortController>();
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
    const call = new AbortController();
    this.#calls.set(id, call);
    try {
      return { type: "response", id, ...(await this.#send(request, call.signal)), receivedAt: sharedNow() };
    } catch (error) {
      return { type: "failure", id, error: packError(error) };
    } finally {
      this.#calls.delete(id);
    }
  }

  async #send(call: Call, signal: AbortSignal) {
    const { url, header, body, timeoutMs, claim } = call;
    const { protocol, readMaxBytes } = this.#endpoints;
    const node = this.#nodes[call.node]!;
    const session = node.provenSession;
    if (session && claim && protocol === "connect" && url.startsWith(`${session.authority}/`) && url.endsWith("/Exchange")) {
      return post(session, call, readMaxBytes, signal);
    }
    const response = await node.unary(opaque, signal, timeoutMs, header, fromBinary(EmptySchema, body), createContextValues().set(urlKey, url));
    return { header: [...response.header], trailer: [...response.trailer], body: toBinary(opaque.output, response.message) };
  }

  abort(id: number): void {
    this.#calls.get(id)?.abort();
  }

  disconnect(): void {
    this.#nodes.forEach((node) => node.close());
  }
}
