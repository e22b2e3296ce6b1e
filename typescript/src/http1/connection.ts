import * as net from "node:net";
import * as tls from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import { hostAndPort } from "../proxy.js";
import { ResponseParser, type Http1Response } from "./wire.js";

export interface Peer {
  url: URL;
  secureContext: tls.SecureContext | undefined;
  /** The limit for a response's body. */
  maxBytes: number;
}

interface PendingRequest {
  parser: ResponseParser;
  resolve(response: Http1Response): void;
  reject(error: ConnectError): void;
}

/** An HTTP/1.1 connection that carries one request at a time. Any failure closes it. It never keeps the process alive while it is idle. */
export class Connection {
  readonly #socket: net.Socket;
  readonly #maxBytes: number;
  readonly #onClose: () => void;
  #isConnected = false;
  /** A request may contain a token, so it waits here until the server's certificate has been verified. */
  #unsent: Buffer | undefined;
  #pending: PendingRequest | undefined;
  #timeout: ReturnType<typeof setTimeout> | undefined;
  #signal: AbortSignal | undefined;
  readonly #abort = () => this.close(ConnectError.from(this.#signal?.reason, Code.Canceled));

  constructor(peer: Peer, onClose: () => void) {
    this.#maxBytes = peer.maxBytes;
    this.#onClose = onClose;
    this.#socket = dial(peer, () => {
      this.#isConnected = true;
      this.#socket.setNoDelay();
      if (this.#unsent) {
        this.#socket.write(this.#unsent);
      }
    });
    this.#socket.on("data", (data: Buffer) => this.#receive(data));
    this.#socket.on("error", (error) => this.close(ConnectError.from(error, Code.Unavailable)));
    this.#socket.on("end", () => this.close());
    this.#socket.unref();
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  /** Sends an encoded request. The connection must be open and have no other, and the signal must not be aborted yet. */
  send(request: Buffer, timeoutMs: number, signal?: AbortSignal): Promise<Http1Response> {
    if (this.#isConnected) {
      this.#socket.ref().write(request);
    } else {
      this.#unsent = request;
    }
    this.#timeout = setTimeout(timeOut, timeoutMs, this).unref();
    this.#signal = signal;
    signal?.addEventListener("abort", this.#abort);
    return new Promise((resolve, reject) => (this.#pending = { parser: new ResponseParser(this.#maxBytes), resolve, reject }));
  }

  /** Closes the connection, which fails its request and cancels that at the server. */
  close(error?: ConnectError): void {
    this.#socket.destroy();
    this.#takePending()?.reject(error ?? new ConnectError("the connection was closed", Code.Unavailable));
    this.#onClose();
  }

  #receive(data: Buffer): void {
    if (!this.#pending) {
      return this.close(); // A proxy may announce that it closes an idle connection.
    }
    let response: Http1Response | undefined;
    try {
      response = this.#pending.parser.push(data);
    } catch (error) {
      return this.close(ConnectError.from(error));
    }
    if (response) {
      this.#takePending()!.resolve(response);
      this.#socket.unref();
      // A server may refuse a request before it has read all of it.
      if (!response.isReusable || this.#socket.writableLength > 0) {
        this.close();
      }
    }
  }

  #takePending(): PendingRequest | undefined {
    const pending = this.#pending;
    clearTimeout(this.#timeout);
    this.#signal?.removeEventListener("abort", this.#abort);
    this.#pending = this.#signal = this.#unsent = undefined;
    return pending;
  }
}

function timeOut(connection: Connection): void {
  connection.close(new ConnectError("the operation timed out", Code.DeadlineExceeded));
}

function dial({ url, secureContext }: Peer, onConnect: () => void): net.Socket {
  const { host, port } = hostAndPort(url);
  if (url.protocol === "http:") {
    return net.connect({ host, port }, onConnect);
  }
  const servername = net.isIP(host) ? undefined : host;
  return tls.connect({ host, port, servername, secureContext, ALPNProtocols: ["http/1.1"] }, onConnect);
}
