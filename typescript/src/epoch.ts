import { ConnectError, type Transport } from "@connectrpc/connect";
import { headerOf, type ReadableHeader } from "./header.js";

const name = "Carillon-Failover";
const format = /^([\w-]{1,64})\/([1-9]\d{0,14})$/;

/**
 * Returns transports that send the highest failover epoch that any of them has seen. The nodes of a region that was given up in a
 * failover then refuse their calls. The epoch of another cluster replaces it, and malformed values are ignored.
 */
export function withFailoverEpoch(nodes: Transport[]): Transport[] {
  let highest: { clusterId: string; epoch: number } | undefined;
  const observe = (header: ReadableHeader) => {
    const match = format.exec(header.get(name) ?? "");
    if (match && (!highest || match[1] !== highest.clusterId || Number(match[2]) > highest.epoch)) {
      highest = { clusterId: match[1]!, epoch: Number(match[2]) };
    }
  };
  const withEpoch = (given: HeadersInit | undefined) => {
    if (!highest) {
      return given;
    }
    const header = new Headers(given);
    header.set(name, `${highest.clusterId}/${highest.epoch}`);
    return header;
  };
  return nodes.map((node) => ({
    stream: (method, signal, timeoutMs, header, input, values) => node.stream(method, signal, timeoutMs, withEpoch(header), input, values),
    async unary(method, signal, timeoutMs, header, input, values) {
      try {
        const response = await node.unary(method, signal, timeoutMs, withEpoch(header), input, values);
        observe(headerOf(response));
        return response;
      } catch (thrown) {
        if (thrown instanceof ConnectError) {
          observe(thrown.metadata);
        }
        throw thrown;
      }
    },
  }));
}
