import type { ContextValues, Transport } from "@connectrpc/connect";
import { CarillonError, Code } from "./errors.js";
import type { Need } from "./facts.js";
import { AccessService } from "./gen/carillon/v1/access_service_pb.js";
import { ClusterService } from "./gen/carillon/v1/cluster_service_pb.js";

/** How long a node's revision is relied on. It bounds how long a rollback goes unnoticed if no call fails during it. */
const trustMs = 60_000;
/** How soon a node that was too old is asked again. */
const recheckMs = 1000;
/** How long a node other than the one in use has to report its revision. */
const otherMs = 3000;

const tooOld = "the server is too old to support";

/** Reports whether a call failed because no node would understand its request. */
export function isTooOld(error: unknown): error is CarillonError {
  return error instanceof CarillonError && error.code === Code.FailedPrecondition && error.message.includes(tooOld);
}

/** The try that needs a revision. Its headers are passed on, because they may hold its credentials. */
export interface Try {
  signal: AbortSignal;
  deadline: number;
  header: HeadersInit | undefined;
  contextValues: ContextValues | undefined;
}

/** Keeps a request away from the nodes that would silently ignore a part of it. */
export class Revisions {
  readonly #transports: Transport[];
  readonly #known = new Map<number, { revision: number; at: number }>();
  /** Concurrent calls wait for one request to a node. These promises never reject. */
  readonly #fetching = new Map<number, Promise<unknown>>();

  constructor(transports: Transport[]) {
    this.#transports = transports;
  }

  /** Reports whether a node is known to meet a need. */
  meets(node: number, need: Need): boolean {
    return (this.#recent(node, trustMs) ?? 1) >= need.revision;
  }

  /** Forgets a node that may be restarting with another version. */
  forget(node: number): void {
    this.#known.delete(node);
  }

  /** Returns `node` or, if that is too old, another that is not. Each retry starts with another of them. */
  async route(node: number, need: Need, tries: number, by: Try): Promise<number> {
    const count = this.#transports.length;
    let chosen = node;
    let have = await this.#refresh(node, by);
    for (let i = 0; i < count - 1 && have < need.revision; i++) {
      chosen = (node + 1 + ((i + tries - 1) % (count - 1))) % count;
      const deadline = Math.min(by.deadline, performance.now() + otherMs);
      have = Math.max(have, await this.#refresh(chosen, { ...by, deadline }).catch(() => 0));
    }
    if (have < need.revision) {
      const why = `${tooOld} ${need.field} (it has API revision ${have}, and this needs ${need.revision})`;
      throw new CarillonError(`${why}; upgrade the server first`, Code.FailedPrecondition, { notApplied: true, answered: true });
    }
    return chosen;
  }

  #recent(node: number, withinMs: number): number | undefined {
    const known = this.#known.get(node);
    return known && performance.now() - known.at < withinMs ? known.revision : undefined;
  }

  async #refresh(node: number, by: Try): Promise<number> {
    const pending = this.#fetching.get(node);
    if (pending) {
      await waitFor(pending, by);
    }
    by.signal.throwIfAborted();
    const recent = this.#recent(node, recheckMs);
    if (recent !== undefined) {
      return recent;
    }
    const fetched = fetchRevision(this.#transports[node]!, by).then((revision) => {
      this.#known.set(node, { revision, at: performance.now() });
      return revision;
    });
    const done = () => this.#fetching.delete(node);
    this.#fetching.set(node, fetched.then(done, done));
    return fetched;
  }
}

const timeLeft = (by: Try) => Math.max(1, Math.ceil(by.deadline - performance.now()));

/** Waits for a promise, but no longer than the try lasts. */
function waitFor(pending: Promise<unknown>, by: Try): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      by.signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, by.signal.aborted ? 0 : timeLeft(by));
    by.signal.addEventListener("abort", end);
    void pending.then(end);
  });
}

async function fetchRevision(node: Transport, by: Try): Promise<number> {
  const { header, message } = await node.unary(ClusterService.method.getClock, by.signal, timeLeft(by), by.header, {}, by.contextValues);
  // Before servers reported a revision, it was equal to their level.
  const reported = message.apiRevision || Number(header.get("Carillon-Max-Level"));
  if (reported) {
    return reported;
  }
  // A browser hides that header from a page of another origin, so try a call that revision 2 added.
  try {
    await node.unary(AccessService.method.whoAmI, by.signal, timeLeft(by), by.header, {}, by.contextValues);
    return 2;
  } catch (thrown) {
    if ([Code.Unimplemented, Code.NotFound].includes(CarillonError.from(thrown).code)) {
      return 1;
    }
    throw thrown;
  }
}
