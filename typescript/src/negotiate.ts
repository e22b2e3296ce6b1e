/** The choice between HTTP/2 and HTTP/1.1, for Node.js. */
import { Agent } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import * as net from "node:net";
import * as tls from "node:tls";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { codeFromHttpStatus } from "@connectrpc/connect/protocol-connect";
import type { Http2SessionManager } from "@connectrpc/connect-node";
import { CarillonError, Code, isIsolated } from "./errors.js";
import { hostAndPort } from "./proxy.js";
import { proxySafeWaitMs } from "./time.js";

/** How long a server has to show which version it speaks. */
const diagnosisMs = 3000;
/** How long a connection attempt may outlast the calls that waited for it. On a slow link the next call can still use it. */
const unusedHandshakeMs = 3000;

interface Config {
  url: URL;
  proxy: string | undefined;
  secureContext: tls.SecureContext | undefined;
  /** The connection of `http2`. */
  session: Http2SessionManager;
  http2: Transport;
  makeHttp1(options: { agent: Agent; secureContext: tls.SecureContext | undefined }): Transport;
}

/**
 * The transport to one address. It assumes that the address speaks HTTP/2, as a node does, and falls back to HTTP/1.1 if it turns out
 * not to, as many reverse proxies do. Through a forward proxy it always uses HTTP/1.1.
 */
export class NegotiatingTransport {
  readonly #config: Config;
  readonly #agent: Agent;
  readonly #http1: Transport;
  #current: Transport;
  /** Whether the last call got a response. */
  #proven = false;
  #callsInFlight = 0;
  #handshakeTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(config: Config) {
    const { proxy } = config;
    this.#config = config;
    const options = { keepAlive: true, timeout: proxySafeWaitMs, proxyEnv: { HTTP_PROXY: proxy, HTTPS_PROXY: proxy } };
    this.#agent = config.url.protocol === "https:" ? new HttpsAgent(options) : new Agent(options);
    this.#http1 = config.makeHttp1({ agent: this.#agent, secureContext: config.secureContext });
    this.#current = proxy ? this.#http1 : config.http2;
  }

  unary: Transport["unary"] = async (method, signal, timeoutMs, ...rest) => {
    const [transport, wasProven] = [this.#current, this.#proven];
    const deadline = performance.now() + (timeoutMs ?? Infinity);
    const leftMs = () => Math.max(1, Math.ceil(deadline - performance.now()));
    this.#callsInFlight++;
    clearTimeout(this.#handshakeTimer);
    try {
      const response = await transport.unary(method, signal, timeoutMs, ...rest);
      this.#proven = true;
      return response;
    } catch (thrown) {
      if (isIsolated(thrown)) {
        this.#reconnect();
      }
      const { answered, notApplied, code } = CarillonError.from(thrown);
      const broke = !answered && !notApplied && code !== Code.DeadlineExceeded && !signal?.aborted;
      // A broken connection to a known node is an ordinary failure. The next one is diagnosed, in case a proxy took the node's place.
      this.#proven = answered;
      if (!broke || wasProven || transport === this.#http1 || !(await rejectsHttp2(this.#config, leftMs(), signal))) {
        throw tunnelRefusal(thrown) ?? thrown;
      }
    } finally {
      this.#callEnded();
    }
    // The server cannot have understood the request, so any call may be sent again.
    this.#current = this.#http1;
    return this.#http1.unary(method, signal, timeoutMs && leftMs(), ...rest);
  };

  close(): void {
    this.#config.session.abort();
    this.#agent.destroy();
  }

  /** Unlike an idle connection, a handshake with a frozen node has no timeout and keeps the process alive. */
  #callEnded(): void {
    const { session } = this.#config;
    if (--this.#callsInFlight === 0 && session.state() === "connecting") {
      this.#handshakeTimer = setTimeout(() => session.state() === "connecting" && session.abort(), unusedHandshakeMs).unref();
    }
  }

  /** Drops the connection once the failed call has left it idle, so that a load balancer can pick another node. */
  #reconnect(): void {
    const { session } = this.#config;
    setImmediate(() => session.state() === "idle" && session.abort());
  }
}

/** Converts a proxy's refusal of a tunnel to the error for its status, which decides whether the call is retried. */
function tunnelRefusal(thrown: unknown): ConnectError | undefined {
  const { code, statusCode } = (ConnectError.from(thrown).cause ?? {}) as { code?: string; statusCode?: number };
  if (code !== "ERR_PROXY_TUNNEL" || !statusCode) {
    return undefined;
  }
  // An error with a header counts as a response, and not as a broken connection.
  return new ConnectError(`HTTP ${statusCode}`, codeFromHttpStatus(statusCode), { Connection: "close" });
}

/** Reports whether the server certainly does not speak HTTP/2. It sends no request. */
function rejectsHttp2({ url, secureContext }: Config, limitMs: number, signal: AbortSignal | undefined): Promise<boolean> {
  const { host, port } = hostAndPort(url);
  return new Promise((resolve) => {
    let socket: net.Socket;
    const finish = (rejects: boolean) => {
      signal?.removeEventListener("abort", giveUp);
      socket.destroy();
      resolve(rejects);
    };
    const giveUp = () => finish(false);
    if (url.protocol === "https:") {
      const servername = net.isIP(host) ? undefined : host;
      const secure = tls.connect({ host, port, servername, secureContext, ALPNProtocols: ["h2", "http/1.1"] });
      socket = secure.on("secureConnect", () => finish(secure.alpnProtocol !== "h2"));
    } else {
      // The reply to the connection preface is a short frame, whose length starts with a zero.
      socket = net.connect({ host, port }).on("data", (reply) => finish(reply[0] !== 0));
      socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    }
    socket.setTimeout(Math.min(limitMs, diagnosisMs), giveUp).on("error", giveUp).on("close", giveUp);
    signal?.addEventListener("abort", giveUp);
  });
}
