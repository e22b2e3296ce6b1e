/** Spreads calls over the nodes that lead shards. Calls in flight are never moved. */
import { createContextKey } from "@connectrpc/connect";
import { Health, type Nodes } from "./nodes.js";
import { Pacing } from "./pacing.js";

/** The context of a worker's claims and completions has the name of the node that they should go to, which is "" if there is none. */
export const homeKey = createContextKey<{ name: string } | undefined>(undefined);

/** A younger client stays where it is. A short-lived program gains nothing from a search, whose probes could delay its exit. */
const minAgeMs = 1000;

/** Finds the client's own address for a node that a response has named. */
export class Directory {
  readonly #nodes: Nodes;
  readonly #names: string[];
  readonly #pacing = new Pacing();

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
    this.#names = nodes.transports.map(() => "");
  }

  /** Returns the node with a name, if it is usable. If it is unknown, all nodes are asked for their names in the background. */
  find(name: string): number | undefined {
    if (!name) {
      return undefined;
    }
    const node = this.#names.indexOf(name);
    if (node < 0) {
      this.#pacing.start(() => Promise.all(this.#names.map(async (_, i) => (this.#names[i] = (await this.#nodes.fetchRole(i)).home))));
    }
    return node < 0 || this.#nodes.avoids(node) ? undefined : node;
  }

  /** Keeps workers from a node that was lost, until it has given its name again. */
  forgetIfLost(node: number): void {
    if (this.#nodes.avoids(node)) {
      this.#names[node] = "";
    }
  }
}

/**
 * Moves the client to a random node that leads shards, when none leads most of them. Otherwise the node at the first address would
 * forward the calls of all clients. Each client has a fixed order of preference, so they spread again after a rolling restart.
 */
export class Spreader {
  readonly #nodes: Nodes;
  readonly #order: number[] = [];
  readonly #pacing = new Pacing();
  readonly #notBefore = performance.now() + minAgeMs;
  #isStopped = false;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
    nodes.transports.forEach((_, node) => this.#order.splice(Math.floor(Math.random() * (node + 1)), 0, node));
  }

  /** Starts a search if a response's hint says that the leaders are spread, unless the client is at its first choice. */
  observe(hint: string): void {
    if (hint === "none" && !(this.#nodes.isChosen && this.#nodes.current() === this.#order[0]) && performance.now() >= this.#notBefore) {
      this.#pacing.start(() => this.#choose());
    }
  }

  /** Keeps the running search from opening more connections. */
  stop(): void {
    this.#isStopped = true;
  }

  async #choose(): Promise<void> {
    const nodes = this.#nodes;
    const from = nodes.current();
    this.#isStopped = false;
    for (const node of this.#order) {
      if (this.#isStopped || nodes.avoids(node)) {
        continue;
      }
      const { hint, home } = await nodes.fetchRole(node);
      if (hint === "none" && home && (await nodes.probe(node)) === Health.Healthy) {
        nodes.move(from, node, true);
        return;
      }
    }
  }
}
