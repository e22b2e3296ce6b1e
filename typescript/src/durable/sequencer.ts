import type { Delivery } from "../delivery.js";
import type { Calls } from "./calls.js";
import { Cancellation } from "./cancellation.js";
import type { Entries } from "./entries.js";
import type { Replay } from "./replay.js";
import { Request, type Demand } from "./request.js";
import type { JournalStore } from "./store.js";
import { Cancelled, Suspended } from "./types.js";
import { Waiter } from "./waiter.js";

const maxAwaits = 1000;

/**
 * Releases the outcomes of an attempt's durable calls in the order of the journal, and suspends the attempt when no branch can continue.
 *
 * It releases one outcome in each iteration of the event loop, so that the handler runs as far as it can in between. The first run and
 * every replay therefore see the same interleaving, which is what makes `Promise.race` safe.
 */
export class Sequencer {
  readonly cancellation = new Cancellation();
  readonly #requests = new Set<Request>();
  readonly #waiter: Waiter;
  #isScheduled = false;
  /** The highest order that the handler has received. */
  #receivedOrder = 0;

  constructor(
    private readonly delivery: Delivery,
    private readonly calls: Calls,
    private readonly entries: Entries,
    private readonly replay: Replay,
    store: JournalStore,
  ) {
    this.#waiter = new Waiter(delivery, calls, entries, store, this.#wake);
    calls.onEnding = this.#wake;
    calls.onCancelledAwait = () => this.cancellation.noteReceived();
    calls.onAwait = () => {
      this.cancellation.noteReaction();
      this.#wake();
    };
  }

  /** Returns when it is the turn of a call's outcome, which is then in the entries. */
  receive(demand: Demand): Promise<void> {
    const request = new Request(demand, this.entries);
    this.#requests.add(request);
    if (demand.work && !this.entries.get(request.name)) {
      // The name of a withheld call never gets an entry, so every replay withholds it too.
      request.isWithheld = !request.isWait && this.entries.cancellation !== undefined && !this.cancellation.isReleased;
      if (!request.isWithheld) {
        this.#work(request);
      }
    }
    this.#waiter.noteProgress();
    this.#wake();
    return request.outcome;
  }

  #work(request: Request): void {
    const fail = (error: unknown) => (request.unrecorded = { error, order: this.entries.lastOrder + 0.5 });
    const end = () => {
      request.isWorking = false;
      this.#waiter.noteProgress();
      this.#wake();
    };
    request.isWorking = true;
    this.calls.track(request.demand.work!().catch(fail).then(end));
  }

  readonly #wake = (): void => {
    const { ending } = this.calls;
    if (ending) {
      this.#rejectAll(ending);
    } else if (!this.#isScheduled) {
      this.#isScheduled = true;
      this.calls.defer(() => {
        this.#isScheduled = false;
        this.#advance();
      });
    }
  };

  /** A call whose function is running is rejected when that has ended, because the handler's cleanup may close what it uses. */
  #rejectAll(cause: Error): void {
    this.#waiter.stop();
    for (const request of this.#requests) {
      if (!request.isWorking) {
        this.#requests.delete(request);
        const ended = cause instanceof Suspended ? cause : new Suspended("the attempt has ended", { cause });
        request.reject(request.unrecorded ? request.unrecorded.error : ended);
      }
    }
  }

  #advance(): void {
    if (this.calls.ending) {
      return;
    }
    const requests = [...this.#requests];
    const { signal } = this.delivery.control;
    if (signal.aborted && requests.some((request) => request.isWait || (request.isRetry && !request.isWorking))) {
      this.calls.halt(signal.reason as Error);
      return;
    }
    const { request, order } = this.#earliest(requests);
    if (order === Infinity) {
      this.#wait(requests);
    } else if (this.#isEarliest(order, requests) && (request?.unrecorded || this.replay.mayRelease(order, this.#waiter))) {
      this.#takeTurn(request, order, requests);
    }
  }

  /** Returns the first known outcome. That of the cancellation has no request, and waits for one, since a replay's I/O may be slower. */
  #earliest(requests: Request[]): { request?: Request; order: number } {
    const cancellation = !this.cancellation.isReleased && requests.length > 0 ? this.entries.cancellation : undefined;
    let earliest: { request?: Request; order: number } = { order: cancellation?.position ?? Infinity };
    for (const request of requests) {
      const order = request.order() ?? Infinity;
      if (order < earliest.order) {
        earliest = { request, order };
      }
    }
    return earliest;
  }

  /** Reports whether no other request has finished earlier. If that is unknown, it finds out. */
  #isEarliest(order: number, requests: Request[]): boolean {
    const doubtful = requests.flatMap((request) => request.unfinishedNames()).filter((name) => this.entries.mayPrecede(name, order));
    if (doubtful.length > 0 && !doubtful.some((name) => this.entries.isRecording(name))) {
      this.#waiter.check(this.#pendingNames(requests));
    }
    return doubtful.length === 0;
  }

  #takeTurn(request: Request | undefined, order: number, requests: Request[]): void {
    if (request === undefined && requests.some((other) => other.isRetry && other.isWorking)) {
      return; // The journal does not show that a retry has begun, so a replay could not tell it from the delay before it.
    }
    if (this.delivery.forcesReplay && request && !request.unrecorded && order > this.entries.loadedOrder) {
      this.#forceReplay(request);
      return;
    }
    if (order > (this.delivery.lease.receivedOrder ?? 0)) {
      this.delivery.log.isMuted = false;
    }
    if (!request?.unrecorded) {
      this.#receivedOrder = Math.max(this.#receivedOrder, order);
    }
    if (request) {
      this.#release(request);
    } else {
      this.#releaseCancellation(order, requests);
    }
    this.#waiter.noteProgress();
    this.#wake();
  }

  /** A suspension on an entry that has finished resumes at once. A new child has not finished, so that needs a snooze. */
  #forceReplay(request: Request): void {
    const awaits = this.entries.get(request.name)?.finishOrder ? [request.name] : [];
    this.calls.suspend({ awaits, awaitsAll: false, receivedOrder: this.#receivedOrder }, request.name);
  }

  #release(request: Request): void {
    this.#requests.delete(request);
    this.#requests.forEach((other) => (other.wasOvertaken = true));
    const throwsCancelled = request.isRetry;
    if (request.isCancelled) {
      this.cancellation.noteOutcome(throwsCancelled);
    }
    if (request.unrecorded) {
      request.reject(request.unrecorded.error);
    } else if (throwsCancelled) {
      request.reject(new Cancelled());
    } else {
      request.resolve();
    }
  }

  #releaseCancellation(order: number, requests: Request[]): void {
    for (const request of this.cancellation.release(order, requests)) {
      this.#requests.delete(request);
      request.reject(new Cancelled());
    }
  }

  /** Nothing can be released, so a replay has caught up: failed functions may be called again, and the attempt may be suspended. */
  #wait(requests: Request[]): void {
    for (const request of requests.filter(({ isRetry, isWorking }) => isRetry && !isWorking)) {
      const leftMs = this.entries.msUntilDeadline(this.entries.get(request.name)!);
      if (leftMs > 0) {
        this.#waiter.wakeIn(leftMs);
      } else {
        this.#work(request);
      }
    }
    const names = this.#pendingNames(requests);
    const isWorking = requests.some((request) => request.isWorking);
    // A recorded call that is still to come, as after a database query, may be able to continue.
    if (!this.#waiter.wait(names, isWorking) && this.replay.mayRelease(Infinity, this.#waiter)) {
      const awaitsAll = requests.length === 1 && requests[0]!.demand.kind === "gather";
      this.calls.suspend({ awaits: names.slice(0, maxAwaits), awaitsAll, receivedOrder: this.#receivedOrder }, names[0]!);
    }
  }

  /** Returns the stored entries that calls are waiting for. Children come last, so that maxAwaits drops them rather than deadlines. */
  #pendingNames(requests: Request[]): string[] {
    const isForChildren = ({ demand }: Request) => Number(demand.kind === "child" || demand.kind === "gather");
    const waiting = requests.filter((request) => !request.isWorking).sort((a, b) => isForChildren(a) - isForChildren(b));
    return [...new Set(waiting.flatMap((request) => request.unfinishedNames()))];
  }
}
