import type { ContextValues, Transport } from "@connectrpc/connect";
import { ServerTooOld } from "./errors.js";
import { ClusterService } from "./gen/carillon/v1/cluster_service_pb.js";

/** The API revision of version 0.6.0. From then on, a server refuses the fields that it does not know. */
const minRevision = 6;
/** How soon a node that was too old is asked again. */
const recheckMs = 1000;
/** How long a node other than the one in use has to report its revision. */
const otherMs = 3000;

/** The try that needs the check. Its headers are passed on, because they may hold its credentials. */
export interface Try {
  signal: AbortSignal;
  deadline: number;
  header: HeadersInit | undefined;
  contextValues: ContextValues | undefined;
}

/** Keeps requests away from servers before 0.6.0, which would silently ignore a part of them. */
export class RevisionCheck {
  readonly #transports: Transport[];
  readonly #passed = new Set<number>();
  /** When each node was last found to be too old. */
  readonly #failedAt = new Map<number, number>();
  /** Concurrent calls wait for one request to a node. These promises never reject. */
  readonly #fetching = new Map<number, Promise<unknown>>();

  constructor(transports: Transport[]) {
    this.#transports = transports;
  }

  hasPassed(node: number): boolean {
    return this.#passed.has(node);
  }

  /** Forgets a node that may be restarting with another version. */
  forget(node: number): void {
    this.#passed.delete(node);
  }

  /** Returns `node` or, if that is too old, another that is not. Each retry starts with another of them. */
  async route(node: number, tries: number, by: Try): Promise<number> {
    if (await this.#check(node, by)) {
      return node;
    }
    const count = this.#transports.length;
    for (let i = 0; i < count - 1; i++) {
      const other = (node + 1 + ((i + tries - 1) % (count - 1))) % count;
      const deadline = Math.min(by.deadline, performance.now() + otherMs);
      if (await this.#check(other, { ...by, deadline }).catch(() => false)) {
        return other;
      }
    }
    throw new ServerTooOld();
  }

  async #check(node: number, by: Try): Promise<boolean> {
    const pending = this.#fetching.get(node);
    if (pending) {
      await waitFor(pending, by);
    }
    by.signal.throwIfAborted();
    if (!this.hasPassed(node) && performance.now() - (this.#failedAt.get(node) ?? -Infinity) >= recheckMs) {
      const fetched = this.#fetch(node, by);
      const done = () => this.#fetching.delete(node);
      this.#fetching.set(node, fetched.then(done, done));
      await fetched;
    }
    return this.hasPassed(node);
  }

  async #fetch(node: number, by: Try): Promise<void> {
    const { getClock } = ClusterService.method;
    const { message } = await this.#transports[node]!.unary(getClock, by.signal, timeLeft(by), by.header, {}, by.contextValues);
    if (message.apiRevision >= minRevision) {
      this.#passed.add(node);
    } else {
      this.#failedAt.set(node, performance.now());
    }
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
