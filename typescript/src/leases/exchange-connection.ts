import * as net from "node:net";
import * as tls from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import { errorFromJsonBytes, validateResponse } from "@connectrpc/connect/protocol-connect";
import { hostAndPort } from "../proxy.js";
import { tryMs } from "../retry.js";
import { encodeRequest, fieldOf, ResponseParser, type Http1Response } from "./http1.js";
import type { HeaderList, Response } from "./protocol.js";

export const exchangePath = "/carillon.v1.ExchangeService/Exchange";
const healthPath = "/grpc.health.v1.Health/Check";
const contentType = "application/proto";

/** How long connecting and the health check may take. */
const openMs = 3000;
/** An unused connection is closed after this long, which is before common proxies would close it. */
const idleMs = 4000;
/** The time between attempts to open a connection, unless the last one has carried an exchange. */
const reopenMs = 10_000;

interface PendingRequest {
  parser: ResponseParser;
  resolve(response: Http1Response): void;
  reject(error: ConnectError): void;
}

/**
 * An HTTP/1.1 connection that carries one run's exchanges to one node, one at a time. With short jobs, the time of an exchange limits
 * the worker's rate, and the HTTP clients of Node.js would be the largest part of it on this side.
 *
 * It is only an optimization. It opens in the background and is used once it has passed a health check, so an address that speaks only
 * HTTP/2 fails no call. Any failure closes it, and the worker repeats a failed exchange as other calls.
 */
export class ExchangeConnection {
  readonly #url: URL;
  readonly #prefix: string;
  readonly #secureContext: tls.SecureContext | undefined;
  readonly #maxBytes: number;
  #socket: net.Socket | undefined;
  /** From the start of a connection until it is ready, this is its health check. */
  #pending: PendingRequest | undefined;
  /** Closes the socket at the pending request's timeout, or else when it has been idle. */
  #timer: ReturnType<typeof setTimeout> | undefined;
  #reopenAt = 0;

  constructor(baseUrl: string, secureContext: tls.SecureContext | undefined, maxBytes: number) {
    this.#url = new URL(baseUrl);
    this.#prefix = this.#url.pathname.replace(/\/$/, "");
    this.#secureContext = secureContext;
    this.#maxBytes = maxBytes;
  }

  get isReady(): boolean {
    return this.#socket !== undefined && this.#pending === undefined;
  }

  /** Starts to open the connection, unless that is in progress or it is too early. The health check is sent with the given headers. */
  open(header: HeaderList): void {
    if (this.#socket || performance.now() < this.#reopenAt) {
      return;
    }
    this.#reopenAt = performance.now() + reopenMs;
    const check = this.#encode(healthPath, header, new Uint8Array(), openMs);
    // The headers may contain a token, so nothing is written until the server's certificate has been verified.
    const socket: net.Socket = this.#dial(() => socket.setNoDelay().write(check));
    this.#socket = socket;
    const end = (cause: unknown) => this.#socket === socket && this.#fail(ConnectError.from(cause, Code.Unavailable));
    socket.on("data", (data: Buffer) => this.#socket === socket && this.#receive(data));
    socket.on("error", end).on("end", () => end("the connection was closed"));
    this.#nextResponse(openMs).catch(() => {}); // The failure has closed the connection.
  }

  /** Makes a call in the Connect protocol. The connection must be ready. */
  async exchange(header: HeaderList, body: Uint8Array, timeoutMs = tryMs): Promise<Pick<Response, "header" | "trailer" | "body">> {
    this.#socket!.write(this.#encode(exchangePath, header, body, timeoutMs));
    const response = await this.#nextResponse(timeoutMs);
    if (!isSuccess(response)) {
      const { unaryError } = validateResponse("unary", true, response.status, new Headers(response.header));
      if (unaryError) {
        throw errorFromJsonBytes(response.body, response.header, unaryError);
      }
    }
    this.#reopenAt = 0;
    return { header: response.header, trailer: [], body: response.body };
  }

  /** Closes the connection, which cancels the call in flight. It can be opened again. */
  abort(): void {
    this.#fail(new ConnectError("the call was aborted", Code.Canceled));
  }

  #dial(onConnect: () => void): net.Socket {
    const { host, port } = hostAndPort(this.#url);
    if (this.#url.protocol === "http:") {
      return net.connect({ host, port }, onConnect);
    }
    const servername = net.isIP(host) ? undefined : host;
    return tls.connect({ host, port, servername, secureContext: this.#secureContext, ALPNProtocols: ["http/1.1"] }, onConnect);
  }

  #encode(path: string, header: HeaderList, body: Uint8Array, timeoutMs: number): Buffer {
    const fields = new Map([["host", this.#url.host], ["user-agent", "carillon-typescript"], ...header]);
    fields.set("content-type", contentType);
    fields.set("connect-protocol-version", "1");
    fields.set("connect-timeout-ms", String(timeoutMs));
    return encodeRequest(this.#prefix + path, fields, body);
  }

  #nextResponse(timeoutMs: number): Promise<Http1Response> {
    this.#closeAfter(timeoutMs);
    return new Promise((resolve, reject) => (this.#pending = { parser: new ResponseParser(this.#maxBytes), resolve, reject }));
  }

  #receive(data: Buffer): void {
    const pending = this.#pending;
    if (!pending) {
      return this.abort(); // A proxy may announce that it closes an idle connection.
    }
    let response: Http1Response | undefined;
    try {
      response = pending.parser.push(data);
    } catch (error) {
      return this.#fail(ConnectError.from(error));
    }
    if (response) {
      this.#pending = undefined;
      pending.resolve(response);
      // A new connection lets a load balancer replace a node that is isolated.
      if (response.isReusable && isSuccess(response) && fieldOf(response.header, "carillon-isolated") !== "true") {
        this.#closeAfter(idleMs);
      } else {
        this.abort();
      }
    }
  }

  #closeAfter(ms: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#fail(new ConnectError("the operation timed out", Code.DeadlineExceeded)), ms);
  }

  #fail(error: ConnectError): void {
    clearTimeout(this.#timer);
    this.#socket?.destroy();
    this.#pending?.reject(error);
    this.#socket = this.#pending = undefined;
  }
}

function isSuccess({ status, header }: Http1Response): boolean {
  return status === 200 && fieldOf(header, "content-type") === contentType;
}
