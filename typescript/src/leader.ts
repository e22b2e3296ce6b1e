import { Health, type Nodes } from "./nodes.js";
import { Pacing } from "./pacing.js";

/** For how long a search holds up long polls. */
const maxWaitMs = 250;

/**
 * Moves the client to the node that leads most shards, which serves calls without forwarding them. When the node in use reports that
 * another one leads, it searches the other addresses in the background.
 *
 * It never interrupts a call. A node releases the leases of a cancelled claim, while the claim's retry might already deliver them.
 */
export class LeaderFinder {
  readonly #nodes: Nodes;
  /** Resolves when the running search ends or has taken maxWaitMs. */
  #searching: Promise<void> | undefined;
  readonly #pacing = new Pacing();

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Records the `Carillon-Leader` header of a response from a node. */
  observe(node: number, hint: string): void {
    if (hint && node === this.#nodes.current()) {
      this.#nodes.hint = hint;
      if (hint === "other") {
        this.#start(node);
      }
    }
  }

  /**
   * Returns the running search, and starts one if the node in use has not been asked yet. A long poll waits for it, because it would
   * otherwise stay at a follower for its whole wait.
   */
  pending(): Promise<void> | undefined {
    if (this.#nodes.hint === undefined) {
      this.#nodes.hint = "";
      this.#start(this.#nodes.current());
    }
    return this.#searching;
  }

  #start(from: number): void {
    if (this.#nodes.transports.length > 1 && this.#pacing.isDue) {
      this.#searching ??= new Promise((resolve) => {
        const timer = setTimeout(resolve, maxWaitMs);
        void this.#search(from).then(() => {
          this.#searching = undefined;
          clearTimeout(timer);
          resolve();
        });
      });
    }
  }

  /** Moves to the first other node that says that it leads and is healthy. */
  async #search(from: number): Promise<void> {
    const nodes = this.#nodes;
    const reported = nodes.hint === "other"; // A proxy may pass calls on, but not health checks.
    const confirmed = (await nodes.fetchRole(from)).hint === "other";
    if (reported || confirmed) {
      this.#pacing.backOff();
    }
    if (!confirmed) {
      return;
    }
    await Promise.all(
      nodes.alternatives(from).map(async (node) => {
        if ((await nodes.fetchRole(node)).hint === "self" && (await nodes.probe(node)) === Health.Healthy) {
          nodes.move(from, node);
          this.observe(node, "self");
        }
      }),
    );
  }
}
