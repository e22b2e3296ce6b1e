import { create, type Message } from "@bufbuild/protobuf";
import type { Transport, UnaryResponse } from "@connectrpc/connect";
import { decodeResponse, encodeCall, unaryTransport, urlOf, type Call } from "../call.js";
import { endpointsTo, type Endpoint, type Endpoints } from "../endpoint.js";
import type { ClaimRequest, ClaimResponse } from "../gen/carillon/v1/worker_service_pb.js";
import type { Interception } from "../intercept.js";
import { portablePlatform, type BlockingLimits, type Logger, type Platform } from "../platform.js";
import { guardKey, LeaseGuard } from "./guard.js";
import { LeaseThread } from "./thread.js";

/** A client's connections. Calls go through a lease thread while the client has a running worker, and otherwise directly. */
export class Connections {
  readonly transports: Transport[];
  readonly #endpoints: Endpoints;
  readonly #interception: Interception;
  readonly #direct: Endpoint[];
  #thread: LeaseThread | undefined;

  constructor(endpoints: Endpoints, interception: Interception) {
    this.#endpoints = endpoints;
    this.#interception = interception;
    this.#direct = endpointsTo(endpoints);
    this.transports = endpoints.nodes.map(({ baseUrl }, node) =>
      unaryTransport((method, signal, timeoutMs, given, input, contextValues) => {
        const header = given ? [...new Headers(given)] : [];
        const call = {
          method,
          url: urlOf(baseUrl, method),
          header,
          message: create(method.input, input),
          timeoutMs,
          signal,
          contextValues,
        };
        return this.#thread?.takesCalls ? this.#relay(this.#thread, node, call) : this.#callDirectly(this.#direct[node]!, call);
      }),
    );
  }

  /** Prepares a run of a worker. */
  async openPlatform(limits: BlockingLimits, logger: Logger): Promise<Platform> {
    try {
      const thread = this.#thread?.hasEnded === false ? this.#thread : (this.#thread = new LeaseThread(this.#endpoints));
      const guard = new LeaseGuard(thread, thread.open(limits, logger));
      await thread.started;
      return guard;
    } catch (error) {
      return portablePlatform(logger, `it cannot start a thread: ${String(error)}`);
    }
  }

  close(): void {
    this.#direct.forEach((endpoint) => endpoint.close());
    this.#thread?.disconnect();
  }

  #callDirectly(endpoint: Endpoint, call: Call): Promise<UnaryResponse> {
    if (this.#interception.isImmediate || !call.timeoutMs) {
      return this.#interception.run(call, (sent) => endpoint.call(sent));
    }
    const deadline = performance.now() + call.timeoutMs;
    return this.#interception.run(call, (sent) =>
      endpoint.call({ ...sent, timeoutMs: Math.max(1, Math.ceil(deadline - performance.now())) }),
    );
  }

  /** The thread gets the whole timeout, because the time that interceptors have taken may be that of a blocked event loop. */
  #relay(thread: LeaseThread, node: number, call: Call): Promise<UnaryResponse> {
    const run = () => this.#interception.run(call, (sent) => sendThrough(thread, node, sent));
    return this.#interception.isImmediate ? run() : thread.during(run);
  }
}

/** Returns the claim in a request or response of Claim or Exchange. */
function claimIn<T>(message: Message): Partial<T> {
  return (message as { claim?: T }).claim ?? (message as T);
}

async function sendThrough(thread: LeaseThread, node: number, call: Call): Promise<UnaryResponse> {
  const guard = call.contextValues?.get(guardKey);
  const table = guard?.newClaim(claimIn<ClaimRequest>(call.message).maxExecutions ?? 0);
  const claim = guard && { run: guard.run, terms: guard.terms, memory: table!.memory };
  try {
    const encoded = await thread.call({ ...encodeCall(call), node, claim }, call.signal);
    const response = decodeResponse(call.method, encoded);
    guard?.offer(table!, encoded, claimIn<ClaimResponse>(response.message).leases ?? []);
    return response;
  } catch (error) {
    table?.settle(0, table.size);
    throw error;
  }
}
