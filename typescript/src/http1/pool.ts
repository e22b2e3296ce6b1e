import { errorFromJsonBytes, validateResponse } from "@connectrpc/connect/protocol-connect";
import type { EncodedRequest, EncodedResponse } from "../call.js";
import { fieldOf, type HeaderList } from "../header.js";
import { Connection, type Peer } from "./connection.js";
import { encodeFields, encodeRequest, type Http1Response } from "./wire.js";

const healthPath = "/grpc.health.v1.Health/Check";
const contentType = "application/proto";

const maxConnections = 16;
/** A server may refuse a larger request while it is still being written, and its error would then be lost. */
const maxBodyBytes = 1 << 20;
/** How long connecting and the health check may take. */
const openMs = 3000;
/** A connection is not used after it has been idle for this long, which is before common proxies would close it. */
const idleMs = 4000;
/** How long no connection is opened after one has failed its health check. */
const reopenMs = 10_000;

/**
 * HTTP/1.1 connections to one address, for brief calls in the Connect protocol. The HTTP clients of Node.js cost several times as much
 * CPU time as everything else in a small call.
 *
 * It is only an optimization, and no call waits for it. A connection is opened in the background when calls follow each other closely,
 * and is used once it has passed a health check. So an address that speaks only HTTP/2 fails no call.
 */
export class ConnectionPool {
  readonly #peer: Peer;
  readonly #baseUrl: string;
  readonly #prefix: string;
  readonly #all = new Set<Connection>();
  /** The most recently used is last, and is used first. */
  #idle: { connection: Connection; since: number }[] = [];
  #sweeper: ReturnType<typeof setTimeout> | undefined;
  #lastCallAt = -Infinity;
  /** The earliest time for opening a connection. It is infinite while one is being opened. */
  #openAt = 0;
  /** The encoded headers of a call that has none of its own. */
  readonly #plainFields: string;

  constructor(baseUrl: string, secureContext: Peer["secureContext"], maxBytes: number) {
    this.#peer = { url: new URL(baseUrl), secureContext, maxBytes };
    this.#baseUrl = baseUrl;
    this.#prefix = this.#peer.url.pathname.replace(/\/$/, "");
    this.#plainFields = this.#encodeFields([]);
  }

  /** Makes a call, or returns undefined if it does not suit the pool or no connection is free. */
  trySend(request: EncodedRequest, signal: AbortSignal | undefined): Promise<EncodedResponse> | undefined {
    const path = signal?.aborted ? undefined : this.#pathOf(request);
    const last = this.#idle.at(-1);
    // The sweeper is late if the event loop was blocked or the process was suspended.
    if (path === undefined || last === undefined || performance.now() - last.since >= idleMs) {
      return undefined;
    }
    const encoded = this.#encode(path, request.header, request.body, request.timeoutMs!);
    this.#idle.pop();
    return last.connection.send(encoded, request.timeoutMs!, signal).then(
      (response) => {
        this.#release(last.connection, response);
        return resultOf(response);
      },
      (error: unknown) => {
        if (!signal?.aborted) {
          this.#closeIdle(Infinity); // They have probably been lost too, and each would cost a try.
        }
        throw error;
      },
    );
  }

  /** Notes that a call has succeeded without the pool, and opens a connection for the next one if that is worthwhile. */
  noteMiss(request: EncodedRequest): void {
    if (this.#pathOf(request) === undefined) {
      return;
    }
    const now = performance.now();
    if (now - this.#lastCallAt < idleMs && now >= this.#openAt && this.#all.size < maxConnections) {
      void this.#open(request.header);
    }
    this.#lastCallAt = now;
  }

  /** Closes all connections, which fails their calls. The pool can still be used. */
  close(): void {
    this.#all.forEach((connection) => connection.close());
  }

  /** Returns the path of a call that suits the pool. An interceptor may have changed its URL. */
  #pathOf({ url, body, isBrief }: EncodedRequest): string | undefined {
    const path = url.slice(this.#baseUrl.length);
    return isBrief && body.length <= maxBodyBytes && url.startsWith(this.#baseUrl) && /^\/[\w./]+$/.test(path) ? path : undefined;
  }

  /** The health check has the headers of a call, because a proxy may require them. */
  async #open(header: HeaderList): Promise<void> {
    this.#openAt = Infinity;
    let isUsable = false;
    try {
      const check = this.#encode(healthPath, header, new Uint8Array(), openMs);
      const connection: Connection = new Connection(this.#peer, () => this.#forget(connection));
      this.#all.add(connection);
      const response = await connection.send(check, openMs);
      if (!isSuccess(response)) {
        connection.close();
      }
      this.#release(connection, response);
      isUsable = !connection.isClosed;
    } catch {
      // The failure has closed the connection.
    }
    this.#openAt = isUsable ? 0 : performance.now() + reopenMs;
  }

  #release(connection: Connection, { status, header }: Http1Response): void {
    // A new connection lets a load balancer replace a node that cannot serve.
    if (connection.isClosed || status >= 500 || fieldOf(header, "carillon-isolated") === "true") {
      return connection.close();
    }
    this.#lastCallAt = performance.now();
    this.#idle.push({ connection, since: this.#lastCallAt });
    this.#sweeper ??= setTimeout(this.#sweep, idleMs).unref();
  }

  readonly #sweep = (): void => {
    this.#closeIdle(performance.now() - idleMs);
    this.#sweeper = this.#idle.length > 0 ? setTimeout(this.#sweep, idleMs).unref() : undefined;
  };

  #closeIdle(usedUntil: number): void {
    this.#idle.filter(({ since }) => since <= usedUntil).forEach(({ connection }) => connection.close());
  }

  #forget(closed: Connection): void {
    this.#all.delete(closed);
    this.#idle = this.#idle.filter(({ connection }) => connection !== closed);
  }

  #encode(path: string, header: HeaderList, body: Uint8Array, timeoutMs: number): Buffer {
    const fields = header.length === 0 ? this.#plainFields : this.#encodeFields(header);
    return encodeRequest(this.#prefix + path, `${fields}connect-timeout-ms: ${timeoutMs}\r\n`, body);
  }

  #encodeFields(header: HeaderList): string {
    const fields = new Map([["host", this.#peer.url.host], ["user-agent", "carillon-typescript"], ...header]);
    fields.set("content-type", contentType);
    fields.set("connect-protocol-version", "1");
    fields.delete("connect-timeout-ms");
    return encodeFields(fields);
  }
}

function isSuccess({ status, header }: Http1Response): boolean {
  return status === 200 && fieldOf(header, "content-type") === contentType;
}

/** Throws the same errors as Connect's own transport. */
function resultOf(response: Http1Response): EncodedResponse {
  const { status, header, body } = response;
  if (!isSuccess(response)) {
    const { unaryError } = validateResponse("unary", true, status, new Headers(header));
    if (unaryError) {
      throw errorFromJsonBytes(body, header, unaryError);
    }
  }
  return { header, trailer: [], body };
}
