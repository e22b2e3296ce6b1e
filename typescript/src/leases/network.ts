import { create } from "@bufbuild/protobuf";
import { createClient, type Client } from "@connectrpc/connect";
import { unaryTransport, urlOf } from "../call.js";
import { endpointsTo, type Endpoint, type Endpoints } from "../endpoint.js";
import { withFailoverEpoch } from "../epoch.js";
import { WorkerService } from "../gen/carillon/v1/worker_service_pb.js";
import type { HeaderList } from "../header.js";
import { RetryingTransport } from "../retry.js";
import { packError, sharedNow, type Call, type Reply } from "./protocol.js";

/** The lease thread's connections. */
export class Network {
  /** For the thread's own calls, with failover. Interceptors cannot run here, so it repeats what they did to the worker's last call. */
  readonly workers: Client<typeof WorkerService>;
  readonly #nodes: Endpoint[];
  readonly #baseUrls: string[];
  readonly #calls = new Map<number, AbortController>();
  #header: HeaderList = [];

  constructor(endpoints: Endpoints) {
    this.#nodes = endpointsTo(endpoints);
    this.#baseUrls = endpoints.nodes.map((node) => node.baseUrl);
    const own = this.#nodes.map((node, i) =>
      unaryTransport((method, signal, timeoutMs, added, input) => {
        const header = [...new Map([...this.#header, ...new Headers(added)])];
        return node.call({
          method,
          url: urlOf(this.#baseUrls[i]!, method),
          header,
          message: create(method.input, input),
          timeoutMs,
          signal,
        });
      }),
    );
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
    const control = new AbortController();
    this.#calls.set(id, control);
    try {
      const response = await this.#nodes[node]!.send(request, control.signal);
      return { type: "response", id, ...response, receivedAt: sharedNow() };
    } catch (error) {
      return { type: "failure", id, error: packError(error) };
    } finally {
      this.#calls.delete(id);
    }
  }

  abort(id: number): void {
    this.#calls.get(id)?.abort();
  }

  disconnect(): void {
    this.#nodes.forEach((node) => node.close());
  }
}
