import { create, fromBinary, toBinary, type Message } from "@bufbuild/protobuf";
import { Code, ConnectError, createContextValues } from "@connectrpc/connect";
import type { Interceptor, Transport, UnaryRequest, UnaryResponse } from "@connectrpc/connect";
import { transportsTo, type Endpoints } from "../endpoint.js";
import type { ClaimRequest, ClaimResponse } from "../gen/carillon/v1/worker_service_pb.js";
import type { NegotiatingTransport } from "../negotiate.js";
import { portablePlatform, type BlockingLimits, type Logger, type Platform } from "../platform.js";
import { guardKey, LeaseGuard } from "./guard.js";
import { LeaseThread } from "./thread.js";

/** A client's connections. Calls go through a lease thread while the client has a running worker, and otherwise directly. */
export class Connections {
  readonly transports: Transport[];
  readonly #endpoints: Endpoints;
  readonly #interceptors: Interceptor[];
  readonly #direct: NegotiatingTransport[];
  #thread: LeaseThread | undefined;

  constructor(endpoints: Endpoints, interceptors: Interceptor[]) {
    this.#endpoints = endpoints;
    this.#interceptors = interceptors;
    this.#direct = transportsTo(endpoints, interceptors);
    this.transports = this.#direct.map((direct, node) => ({
      stream: direct.stream,
      unary: ((...args) => (this.#thread?.takesCalls ? this.#relay(this.#thread, node, ...args) : direct.unary(...args))) as Transport["unary"],
    }));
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
    this.#direct.forEach((transport) => transport.close());
    this.#thread?.disconnect();
  }

  #relay(thread: LeaseThread, node: number, ...args: Parameters<Transport["unary"]>): Promise<UnaryResponse> {
    const [method, signal, timeoutMs, header, input, contextValues = createContextValues()] = args;
    const request = {
      stream: false as const,
      service: method.parent,
      method,
      requestMethod: "POST",
      url: `${this.#endpoints.nodes[node]!.baseUrl}/${method.parent.typeName}/${method.name}`,
      header: new Headers(header),
      contextValues,
      message: create(method.input, input),
      signal: signal ?? new AbortController().signal,
    };
    const send = (request: UnaryRequest) => sendThrough(thread, node, request, timeoutMs);
    return this.#interceptors.length === 0 ? send(request) : thread.during(() => intercept(this.#interceptors, request, timeoutMs, send));
  }
}

/** Runs the interceptors. Unlike Connect's own, this timeout ends when the request is sent, so a blocked event loop cannot trigger it. */
async function intercept(
  interceptors: Interceptor[],
  request: UnaryRequest,
  timeoutMs: number | undefined,
  send: (request: UnaryRequest) => Promise<UnaryResponse>,
): Promise<UnaryResponse> {
  const call = new AbortController();
  const abort = () => call.abort(ConnectError.from(request.signal.reason, Code.Canceled));
  const timer = timeoutMs ? setTimeout(() => call.abort(new ConnectError("the operation timed out", Code.DeadlineExceeded)), timeoutMs) : undefined;
  const last: ReturnType<Interceptor> = (sent) => (clearTimeout(timer), send(sent as UnaryRequest));
  request.signal.addEventListener("abort", abort);
  try {
    request.signal.throwIfAborted();
    return (await interceptors.reduceRight((next, wrap) => wrap(next), last)({ ...request, signal: call.signal })) as UnaryResponse;
  } catch (error) {
    throw ConnectError.from(call.signal.reason ?? error);
  } finally {
    clearTimeout(timer);
    request.signal.removeEventListener("abort", abort);
  }
}

/** Returns the claim in a request or response of Claim or Exchange. */
function claimIn<T>(message: Message): Partial<T> {
  return (message as { claim?: T }).claim ?? (message as T);
}

async function sendThrough(thread: LeaseThread, node: number, request: UnaryRequest, timeoutMs: number | undefined): Promise<UnaryResponse> {
  const { service, method, url } = request;
  const guard = request.contextValues.get(guardKey);
  const table = guard?.newClaim(claimIn<ClaimRequest>(request.message).maxExecutions ?? 0);
  const claim = guard && { run: guard.run, terms: guard.terms, memory: table!.memory };
  try {
    const body = toBinary(method.input, request.message);
    const response = await thread.call({ node, url, header: [...request.header], body, timeoutMs, claim }, request.signal);
    const message = fromBinary(method.output, response.body);
    guard?.offer(table!, response, claimIn<ClaimResponse>(message).leases ?? []);
    return { stream: false, service, method, message, header: new Headers(response.header), trailer: new Headers(response.trailer) };
  } catch (error) {
    table?.settle(0, table.size);
    throw ConnectError.from(error, Code.Internal);
  }
}
