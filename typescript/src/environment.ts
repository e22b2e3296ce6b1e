/** The command line's variables for TLS and tokens. */
import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { parseToken, type Token, type TokenOptions } from "./auth.js";
import type { TlsOptions } from "./tls.js";

type Security = TokenOptions & { tls?: TlsOptions };

/** Returns the given settings, and takes the missing ones from the environment. An empty variable counts as unset. */
export function securityFromEnv(given: Security): Security {
  return {
    tls: given.tls ?? tlsFromEnv(),
    token: given.token ?? tokenFromEnv(),
    allowPlaintextToken: given.allowPlaintextToken ?? ["1", "true"].includes(process.env.CARILLON_ALLOW_PLAINTEXT_TOKEN ?? ""),
  };
}

function tlsFromEnv(): TlsOptions | undefined {
  const [ca, cert, key] = ["CARILLON_TLS_CA", "CARILLON_TLS_CLIENT_CERT", "CARILLON_TLS_CLIENT_KEY"].map((name) => {
    const pem = process.env[name] ? read(name, process.env[name]) : undefined;
    if (pem?.includes("-----BEGIN ") === false) {
      throw new TypeError(`${name} must name a PEM file`);
    }
    return pem;
  });
  return ca || cert || key ? { ca, cert, key } : undefined;
}

function tokenFromEnv(): Token | undefined {
  const { CARILLON_TOKEN: token, CARILLON_TOKEN_FILE: file } = process.env;
  if (token && file) {
    throw new TypeError("CARILLON_TOKEN and CARILLON_TOKEN_FILE cannot be combined");
  }
  return file ? tokenInFile(resolve(file)) : token || undefined;
}

/** Reads the file again for each request, unless it is a pipe. */
function tokenInFile(path: string): Token {
  const load = () => parseToken(read("CARILLON_TOKEN_FILE", path));
  let token = load();
  return () => {
    try {
      return statSync(path).isFile() ? (token = load()) : token;
    } catch {
      return token; // The file may be missing or empty during a rotation.
    }
  };
}

/** Its error omits the path, which may be a secret that was put in the wrong variable. */
function read(name: string, path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    // eslint-disable-next-line preserve-caught-error -- The cause would show the path.
    throw new TypeError(`cannot read the file that ${name} names: ${(error as NodeJS.ErrnoException).code}`);
  }
}
