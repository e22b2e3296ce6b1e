import type { Entries } from "./entries.js";
import type { Request } from "./request.js";

/**
 * Decides which durable calls throw the cancellation of an attempt.
 *
 * Once the journal has a cancellation, no call begins and no wait receives an outcome that came after it. These calls are held. When the
 * functions in progress have been delivered and only held calls are left, the attempt records their names as the interruption. That is
 * released like any outcome, and the named calls throw.
 *
 * A step that the handler calls after it has seen a failure may be a compensation, so it is not held.
 */
export class Cancellation {
  hasSeenFailure = false;
  isRecording = false;
  #isReleased = false;
  /** The names in the interruption that no call had when it was released. Those calls throw at once. */
  #owed: string[] = [];

  constructor(private readonly entries: Entries) {}

  /** Whether the journal has a cancellation that the handler has not received. */
  get #isPending(): boolean {
    return this.entries.cancellation !== undefined && !this.#isReleased;
  }

  /** The order of the interruption, if it is recorded and has not been released. */
  get order(): number | undefined {
    return this.#isReleased ? undefined : this.entries.interruption?.finishOrder;
  }

  /** Reports whether a request may neither add its entry nor call its function until the interruption is released. */
  stops(request: Request): boolean {
    return this.#isPending && (!request.mayCompensate || this.isRecording || this.entries.interruption !== undefined);
  }

  /** Returns the order of a request's outcome, if the handler may receive that. */
  orderOf(request: Request): number | undefined {
    const order = request.order();
    const isLate = this.#isPending && request.isWait && !request.unrecorded && (order ?? 0) > this.entries.cancellation!.position;
    return isLate ? undefined : order;
  }

  holds(request: Request): boolean {
    return this.stops(request) && !request.isWorking && this.orderOf(request) === undefined;
  }

  /** Returns a request's name in an interruption. That of a request for results is its first unfinished child. */
  nameOf(request: Request): string {
    const isUnfinished = (name: string) => (this.entries.get(name)?.finishOrder || Infinity) > this.entries.cancellation!.position;
    return request.isForChildren ? (request.demand.names().find(isUnfinished) ?? "") : request.name;
  }

  /** Returns the requests that the interruption names, in its order, and the names that none has. */
  match(requests: Request[]): { named: Request[]; missing: string[] } {
    const byName = new Map<string, Request[]>();
    for (const request of requests) {
      const name = this.nameOf(request);
      byName.set(name, [...(byName.get(name) ?? []), request]);
    }
    const named: Request[] = [];
    const missing: string[] = [];
    for (const name of this.entries.interruption!.interrupted) {
      const request = byName.get(name)?.shift();
      if (request) {
        named.push(request);
      } else {
        missing.push(name);
      }
    }
    return { named, missing };
  }

  /** Returns the requests that throw. If one is missing, a deployment may have renamed it, so those without an entry throw too. */
  release(requests: Request[]): Set<Request> {
    const { named, missing } = this.match(requests);
    this.#isReleased = true;
    this.#owed = missing;
    const renamed = requests.filter((request) => missing.length > 0 && request.isWithheld && !request.mayCompensate);
    return new Set([...named, ...renamed]);
  }

  /** Reports whether a request has come too late for the release of an interruption that names it. */
  takeOwed(request: Request): boolean {
    const i = this.#owed.length > 0 ? this.#owed.indexOf(this.nameOf(request)) : -1;
    return i >= 0 && this.#owed.splice(i, 1).length > 0;
  }
}
