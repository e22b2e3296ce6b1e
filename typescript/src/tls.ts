/** TLS settings for Node.js. */
import type { SecureClientSessionOptions } from "node:http2";
import { createSecureContext } from "node:tls";

/** Certificates and keys in PEM: the contents of files, not their names. */
export interface TlsOptions {
  /** The authorities that verify the server. Default: those that Node.js trusts. */
  ca?: string | Buffer;
  /** A client certificate that identifies the caller. It needs `key`. */
  cert?: string | Buffer;
  /** The private key of `cert`. */
  key?: string | Buffer;
}

/** Returns settings that survive a copy to another thread, where a Buffer would arrive as a plain array of bytes. */
export function asText({ ca, cert, key }: TlsOptions): TlsOptions {
  return { ca: ca?.toString(), cert: cert?.toString(), key: key?.toString() };
}

/** Returns the options for HTTP/2 sessions. Throws if the settings are invalid, which would otherwise show only in failed calls. */
export function sessionOptions(tls: TlsOptions | undefined): SecureClientSessionOptions | undefined {
  if (!tls) {
    return undefined;
  }
  const { ca, cert, key } = tls;
  if ((cert === undefined) !== (key === undefined)) {
    throw new TypeError("tls.cert and tls.key must be given together");
  }
  for (const [name, pem] of Object.entries({ ca, cert, key })) {
    if (pem !== undefined && !pem.includes("-----BEGIN ")) {
      throw new TypeError(`tls.${name} must be the content of a PEM file in UTF-8, not its name`);
    }
  }
  return { secureContext: createSecureContext({ ca, cert, key }) };
}
