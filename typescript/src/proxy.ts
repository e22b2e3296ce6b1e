/**
 * Chooses the forward proxy for an address, to which the agents of Node.js then connect. The variables mean the same as for the Go client
 * and the CLI. The agents' own reading of NO_PROXY lacks loopback addresses, CIDR ranges, and domains without a leading dot.
 */
import { BlockList, isIP } from "node:net";
import { isLoopback } from "./auth.js";

const variable = (name: string) => process.env[name] || process.env[name.toLowerCase()] || "";

/** Returns the host, without brackets, and the port to connect to. */
export function hostAndPort(url: URL): { host: string; port: number } {
  return { host: url.hostname.replace(/^\[|\]$/g, ""), port: Number(url.port || (url.protocol === "https:" ? 443 : 80)) };
}

/** Returns the proxy that the environment sets for a URL, if any. Throws if it is not an HTTP proxy. */
export function proxyFor(url: URL): string | undefined {
  const name = url.protocol === "https:" ? "HTTPS_PROXY" : "HTTP_PROXY";
  const value = variable(name);
  if (!value || isLoopback(url.hostname) || variable("NO_PROXY").split(",").some((entry) => exempts(entry.trim().toLowerCase(), url))) {
    return undefined;
  }
  const proxy = value.includes("://") ? value : `http://${value}`;
  if (!/^https?:/i.test(proxy) || !URL.canParse(proxy)) {
    throw new TypeError(`${name} is not an http or https URL; correct it, or add ${url.hostname} to NO_PROXY`);
  }
  if (/^2\.[0-8]\./.test(process.versions.deno ?? "")) {
    throw new TypeError(`Deno before 2.9 would ignore ${name}; upgrade it, or add ${url.hostname} to NO_PROXY`);
  }
  return new URL(proxy).href; // An agent ignores a proxy whose scheme is not in lower case.
}

/** Reports whether an entry of NO_PROXY covers a URL. An entry is `*`, a CIDR range, or an address or domain with an optional port. */
function exempts(entry: string, url: URL): boolean {
  const { host, port } = hostAndPort(url);
  const [, network = "", bits] = /^(.*)\/(\d+)$/.exec(entry) ?? [];
  if (isIP(network)) {
    const [family, maxBits] = isIP(network) === 4 ? (["ipv4", 32] as const) : (["ipv6", 128] as const);
    const range = new BlockList();
    if (Number(bits) <= maxBits) {
      range.addSubnet(network, Number(bits), family);
    }
    return range.check(host, family);
  }
  const [, address = entry, only = port] = /^\[(.*)\]:(\d+)$/.exec(entry) ?? [];
  if (isIP(address) === 6) {
    return Number(only) === port && exempts(`${address}/128`, url); // One address has many spellings.
  }
  const suffix = entry.replace(/^(\*?\.)?/, ".");
  return entry === "*" || (entry !== "" && [host, `${url.hostname}:${port}`].some((name) => name === entry || name.endsWith(suffix)));
}
