/** Bearer tokens, for every platform. */
import { UnauthenticatedError } from "./errors.js";
import { onAbort } from "./time.js";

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

/** The value of the `Authorization` header, or a function that obtains it for a request. */
export type Authorization = string | ((signal: AbortSignal) => Promise<string>);

/** Returns undefined if there is no token. Throws a TypeError if it is malformed, or would be sent unencrypted to another machine. */
export function authorizationFor(urls: string[], options: TokenOptions): Authorization | undefined {
  const { token } = options;
  if (token === undefined) {
    return undefined;
  }
  const exposed = urls.map((url) => new URL(url)).find((url) => url.protocol === "http:" && !isLoopback(url.hostname));
  if (exposed !== undefined && options.allowPlaintextToken !== true) {
    throw new TypeError(
      `the token would be sent without TLS to ${exposed.host}; use https://${exposed.host}, ` +
        "or set allowPlaintextToken if something else encrypts the connection",
    );
  }
  return typeof token === "function" ? async (signal) => `Bearer ${await obtain(token, signal)}` : `Bearer ${parseToken(token)}`;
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
  let stopListening = () => {};
  try {
    const token = source(signal);
    if (typeof token === "string") {
      return parseToken(token);
    }
    const aborted = new Promise<void>((resolve) => (stopListening = onAbort(signal, resolve)));
    return parseToken(await Promise.race([token, aborted]));
  } catch (cause) {
    signal.throwIfAborted();
    throw new UnauthenticatedError("the token function failed; the error's cause says why", { notApplied: true, cause });
  } finally {
    stopListening();
  }
}

/** Generates the secret of a new API token. A request that carries its own secret can be retried safely. */
export function newTokenSecret(): string {
  const base64 = btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))));
  return `crl_${base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}
