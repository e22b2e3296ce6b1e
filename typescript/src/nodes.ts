import type { DescMessage, DescMethodUnary } from "@bufbuild/protobuf";
import { Int32ValueSchema } from "@bufbuild/protobuf/wkt";
import type { Transport, UnaryResponse } from "@connectrpc/connect";
import { CarillonError, elsewhere, isIsolated, proxyStatus, reportsIsolation, UnauthenticatedError } from "./errors.js";
import { ClusterService } from "./gen/carillon/v1/cluster_service_pb.js";
import { headerOf, type ReadableHeader } from "./header.js";

/** The result of probing a node. Greater is better. */
export enum Health {
  Unreachable,
  /** It reports that it cannot reach a majority. */
  Isolated,
  /** It cannot serve some shards, which may be true of every node. */
  Degraded,
  Healthy,
}

/** How often the first node is probed after a failover. */
const returnMs = 30_000;
/** How long a node has to respond to a probe. */
const probeMs = 1000;
/** How long failovers skip a node that was unreachable or isolated. */
const avoidMs = 5000;

const { getClock } = ClusterService.method;
/** The gRPC health check. Its request may be empty, and its response is encoded like an Int32Value. */
export const healthCheck: DescMethodUnary = {
  ...getClock,
  name: "Check",
  localName: "check",
  parent: { ...ClusterService, name: "Health", typeName: "grpc.health.v1.Health" },
  output: Int32ValueSchema,
};
const notServing = 2;

/** Returns which node leads most shards according to a response: "self", "other", "none", or "" if it does not say. */
export function leaderHint(header: ReadableHeader): string {
  return header.get("Carillon-Leader") ?? "";
}

/** Returns the opaque name of a node that leads shards, or "". A claim names the worker's home, and a health check its own node. */
export function homeName(header: ReadableHeader): string {
  return header.get("Carillon-Home") ?? "";
}

function healthOf(response: UnaryResponse): Health {
  const { message } = response;
  if (reportsIsolation(headerOf(response))) {
    return Health.Isolated;
  }
  return "value" in message && message.value === notServing ? Health.Degraded : Health.Healthy;
}

/** Chooses which of a cluster's nodes receives calls. */
export class Nodes {
  readonly transports: Transport[];
  /** The latest {@link leaderHint} of the node in use, or undefined if it has not been asked. */
  hint: string | undefined;
  /** Whether the node in use was chosen to spread the clients. */
  isChosen = false;
  readonly #avoidUntil: number[];
  readonly #probes = new Set<AbortController>();
  #current = 0;
  #returnAt = 0;

  constructor(transports: Transport[]) {
    this.transports = transports;
    this.#avoidUntil = transports.map(() => 0);
  }

  /** Returns the node in use. Unless that leads, the client goes back to the first, or a rolling restart would gather all on one. */
  current(): number {
    if (this.#current !== 0 && this.hint !== "self" && !this.isChosen && performance.now() >= this.#returnAt) {
      this.#returnAt = performance.now() + returnMs;
      void this.probe(0).then((health) => health === Health.Healthy && this.move(this.#current, 0));
    }
    return this.#current;
  }

  /**
   * Fails over after an error. It skips nodes that were recently lost, unless all were: otherwise the election that follows the loss
   * of a node would send the client around the list and back to it.
   */
  leave(node: number, failed: CarillonError): void {
    const now = performance.now();
    if (!failed.answered || isIsolated(failed.cause) || proxyStatus(failed.cause)) {
      this.#avoidUntil[node] = now + avoidMs;
    }
    const candidates = [...this.#after(node), node];
    this.move(node, candidates.find((i) => this.#avoidUntil[i]! <= now) ?? candidates[0]!);
  }

  /** Switches to another node, if `from` is still in use. */
  move(from: number, to: number, isChosen = false): void {
    if (this.#current === from) {
      this.#current = to;
      this.hint = undefined;
      this.isChosen = isChosen;
      if (from === 0) {
        this.#returnAt = performance.now() + returnMs;
      }
    }
  }

  /** Probes the other nodes and returns the healthiest. Among equals it takes the next in order, so that repeated moves visit all. */
  async best(from: number): Promise<{ node: number; health: Health }> {
    let best = { node: from, health: Health.Unreachable };
    for (const probe of this.#after(from).map(async (node) => ({ node, health: await this.probe(node) }))) {
      const result = await probe;
      if (result.health === Health.Healthy) {
        return result;
      }
      best = result.health > best.health ? result : best;
    }
    return best;
  }

  /** Calls a node's health service. That is neither rate limited nor traced, so every idle worker can do it often. */
  check(node: number): Promise<Health> {
    return this.#healthBy(healthCheck, node);
  }

  /** Asks a node's health service who leads. `home` is the node's own name, if it is healthy and leads a shard. */
  fetchRole(node: number): Promise<{ hint: string; home: string }> {
    return this.#call(healthCheck, node).then(
      (response) => ({ hint: leaderHint(response.header), home: healthOf(response) === Health.Healthy ? homeName(response.header) : "" }),
      () => ({ hint: "", home: "" }),
    );
  }

  /** Reports whether a node was recently lost. */
  avoids(node: number): boolean {
    return this.#avoidUntil[node]! > performance.now();
  }

  /** Returns the other nodes, except those that were recently lost. */
  alternatives(node: number): number[] {
    return this.#after(node).filter((i) => !this.avoids(i));
  }

  endProbes(): void {
    this.#probes.forEach((probe) => probe.abort());
  }

  #after(node: number): number[] {
    return this.transports.slice(1).map((_, i) => (node + 1 + i) % this.transports.length);
  }

  /** Examines a node before the client moves to it. It also calls the API, because a proxy may not pass health checks on. */
  async probe(node: number): Promise<Health> {
    return Math.min(...(await Promise.all([this.#healthBy(getClock, node), this.check(node)])));
  }

  async #healthBy(method: DescMethodUnary<DescMessage, DescMessage>, node: number): Promise<Health> {
    try {
      return healthOf(await this.#call(method, node));
    } catch (thrown) {
      if (isIsolated(thrown)) {
        return Health.Isolated;
      }
      const failed = CarillonError.from(thrown);
      const tokenFailed = failed instanceof UnauthenticatedError && !failed.answered; // The probe was never sent.
      return tokenFailed || elsewhere(failed) ? Health.Unreachable : Health.Healthy;
    }
  }

  async #call(method: DescMethodUnary<DescMessage, DescMessage>, node: number): Promise<UnaryResponse> {
    const probe = new AbortController();
    this.#probes.add(probe);
    try {
      return await this.transports[node]!.unary(method, probe.signal, probeMs, undefined, {});
    } finally {
      this.#probes.delete(probe);
    }
  }
}
