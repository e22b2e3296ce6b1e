/** Bearer tokens, for every platform. */
import type { Interceptor } from "@connectrpc/connect";
import { UnauthenticatedError } from "./errors.js";

/**
 * An API token, the admin token or a JWT, or a function that returns one. The function is called before every request, so it should
 * cache its token. Its signal is aborted when the request is.
 */
export type Token = string | ((signal: AbortSignal) => string | Promise<string>);

/** The options of `connect` that authenticate calls. */
export interface TokenOptions {
  /** Sent with every call as `Authorization: Bearer`. Surrounding white space is ignored. */
  token?: Token;
  /** Allows sending the token to `http` addresses other than loopback. Use it only if something else encrypts the connection. */
  allowPlaintextToken?: boolean;
}

/**
 * Returns the caller's interceptors, followed by one that adds the token if there is one. It comes last so that an interceptor that
 * logs requests does not see the token. Throws a TypeError if the token is malformed, or would be sent unencrypted to another machine.
 */
export function interceptorsFor(urls: string[], options: TokenOptions & { interceptors?: Interceptor[] }): Interceptor[] {
  const { token, interceptors = [] } = options;
  if (token === undefined) {
    return interceptors;
  }
  const exposed = urls.map((url) => new URL(url)).find((url) => url.protocol === "http:" && !isLoopback(url.hostname));
  if (exposed !== undefined && options.allowPlaintextToken !== true) {
    throw new TypeError(
      `the token would be sent without TLS to ${exposed.host}; use https://${exposed.host}, ` +
        "or set allowPlaintextToken if something else encrypts the connection",
    );
  }
  const source = typeof token === "function" ? token : parseToken(token);
  const authenticate: Interceptor = (next) => async (request) => {
    const header = new Headers(request.header);
    header.set("Authorization", `Bearer ${typeof source === "string" ? source : await obtain(source, request.signal)}`);
    return next({ ...request, header });
  };
  return [...interceptors, authenticate];
}

/** Reports whether the host name of a parsed URL, in which IP addresses are canonical, is this machine. */
export function isLoopback(hostname: string): boolean {
  return hostname === "localhost" || hostname === "[::1]" || /^127(\.\d+){3}$/.test(hostname);
}

/** Returns the token without surrounding white space. Its errors do not quote the token. */
export function parseToken(text: unknown): string {
  if (typeof text !== "string") {
    throw new TypeError(`the token must be a string, is ${typeof text}; read a token file with the encoding "utf8"`);
  }
  const token = text.trim();
  if (token === "") {
    throw new TypeError("the token is empty");
  }
  if (/[^!-~]|"/.test(token)) {
    throw new TypeError('the token contains spaces, quotes, line breaks or non-ASCII characters; give only the token, without "Bearer"');
  }
  return token;
}

/** Calls a token function. It stops waiting when the request is aborted or times out, even if the function ignores its signal. */
async function obtain(source: Exclude<Token, string>, signal: AbortSignal): Promise<string> {
  signal.throwIfAborted();
  const finished = new AbortController();
  const aborted = new Promise((resolve) => {
    signal.addEventListener("abort", resolve, { signal: finished.signal });
  });
  try {
    return parseToken(await Promise.race([source(signal), aborted]));
  } catch (cause) {
    signal.throwIfAborted();
    throw new UnauthenticatedError("the token function failed; the error's cause says why", { notApplied: true, cause });
  } finally {
    finished.abort();
  }
}

/** Generates the secret of a new API token. A request that carries its own secret can be retried safely. */
export function newTokenSecret(): string {
  const base64 = btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))));
  return `crl_${base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}
