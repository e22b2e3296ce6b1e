import { CarillonError, Code } from "./errors.js";
import { Health, type Nodes } from "./nodes.js";

/** A node with tries in flight has its health checked after firstCheckMs, and then every checkIntervalMs. */
const firstCheckMs = 250;
const checkIntervalMs = 1500;

/** Ends the tries that were in flight at a node when the client left it. */
export class Abandoned extends CarillonError {
  constructor() {
    super("the node has stopped responding or cannot serve, and another node is healthier", Code.Unavailable);
  }
}

/**
 * Notices the failures of one node that no call reports. A long poll at a frozen node, for example, looks just like one that is
 * waiting for work. If the node is unwell and another is healthier, the client moves there and the tries in flight are ended, to be
 * retried. If none is healthier, as when the client's own network is slow, nothing is interrupted.
 */
export class Monitor {
  readonly #nodes: Nodes;
  readonly #node: number;
  readonly #tries = new Set<AbortController>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #checking = false;
  #suspected = false;
  #successes = 0;

  constructor(nodes: Nodes, node: number) {
    this.#nodes = nodes;
    this.#node = node;
  }

  /** Makes one try, which fails with {@link Abandoned} if the client leaves the node. */
  async watch<T>(signal: AbortSignal, send: (signal: AbortSignal) => Promise<T>): Promise<T> {
    signal.throwIfAborted();
    const attempt = new AbortController();
    const abort = () => attempt.abort(signal.reason);
    signal.addEventListener("abort", abort);
    this.#tries.add(attempt);
    this.#schedule(firstCheckMs);
    try {
      const response = await send(attempt.signal);
      this.#successes++;
      return response;
    } catch (thrown) {
      attempt.signal.throwIfAborted();
      throw thrown;
    } finally {
      signal.removeEventListener("abort", abort);
      this.#tries.delete(attempt);
      if (!this.#needed) {
        this.#unschedule(); // A timer would keep the process alive.
      }
    }
  }

  /** Makes the node count as degraded at the next check, and brings that forward. */
  suspect(): void {
    if (!this.#suspected && this.#nodes.transports.length > 1) {
      this.#suspected = true;
      this.#unschedule();
      this.#schedule(firstCheckMs);
    }
  }

  /** Makes no more checks until the next try. */
  stop(): void {
    this.#suspected = false;
    this.#tries.clear();
    this.#unschedule();
  }

  get #needed(): boolean {
    return this.#suspected || this.#tries.size > 0;
  }

  #schedule(ms: number): void {
    if (this.#needed && !this.#checking) {
      this.#timer ??= setTimeout(() => void this.#check(), ms);
    }
  }

  #unschedule(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  async #check(): Promise<void> {
    this.#timer = undefined;
    this.#checking = true;
    const successes = this.#successes;
    let health = await this.#nodes.check(this.#node);
    if (health === Health.Unreachable && this.#successes > successes) {
      health = Health.Healthy; // It is merely busy.
    }
    if (health === Health.Healthy && this.#suspected) {
      health = Health.Degraded;
    }
    if (health < Health.Healthy && this.#needed) {
      const best = await this.#nodes.best(this.#node);
      if (best.health > health) {
        this.#nodes.move(this.#node, best.node);
        this.#tries.forEach((attempt) => attempt.abort(new Abandoned()));
      }
    }
    this.#checking = this.#suspected = false;
    this.#schedule(checkIntervalMs);
  }
}
