import type { Delivery } from "../delivery.js";
import type { Awaits, Calls } from "./calls.js";
import { Cancellation } from "./cancellation.js";
import type { Entries } from "./entries.js";
import { Gates } from "./gates.js";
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
  readonly gates: Gates;
  readonly #cancellation: Cancellation;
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
    this.#cancellation = new Cancellation(entries);
    this.gates = new Gates(calls, entries, replay, this.#waiter, this.#wake);
    calls.onEnding = calls.onAwait = this.#wake;
  }

  /** Returns when it is the turn of a call's outcome, which is then in the entries. */
  receive(demand: Demand): Promise<void> {
    const request = new Request(demand, this.entries, demand.kind === "step" && this.#cancellation.hasSeenFailure, this.#receivedOrder);
    this.gates.admit(request);
    if (this.#cancellation.takeOwed(request)) {
      this.#cancel(request);
      return request.outcome;
    }
    this.#requests.add(request);
    if (demand.work && !this.entries.get(request.name)) {
      request.isWithheld = this.#cancellation.stops(request) || this.gates.stops(request);
      if (!request.isWithheld) {
        this.#work(request);
      }
    }
    this.#waiter.noteProgress();
    this.#wake();
    return request.outcome;
  }

  #work(request: Request): void {
    const fail = (error: unknown) => request.fail(error, this.gates.orderAfter(this.entries.lastOrder));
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
      this.calls.defer(() => (this.gates.isBystanderRunning = false)); // Only promise callbacks run in between.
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
      const unheld = requests.filter((one) => !this.#cancellation.holds(one));
      const opened = this.gates.open(requests, unheld, this.#receivedOrder);
      if (opened === undefined) {
        return;
      }
      for (const one of opened) {
        one.isWithheld = false;
        this.#work(one);
      }
      if (unheld.length === 0 && requests.length > 0) {
        this.#interrupt(requests);
      } else {
        this.#wait(unheld);
      }
    } else if (this.#isEarliest(order, requests) && this.#mayRelease(request, order, requests)) {
      this.#takeTurn(request, order, requests);
    }
  }

  #mayRelease(request: Request | undefined, order: number, requests: Request[]): boolean {
    const missing = !request && order <= this.entries.loadedOrder ? this.#cancellation.match(requests).missing[0] : undefined;
    return request?.unrecorded !== undefined || this.replay.mayRelease(order, this.#waiter, missing);
  }

  /** Returns the first known outcome. That of the interruption has no request, and waits for one, since a replay's I/O may be slower. */
  #earliest(requests: Request[]): { request?: Request; order: number } {
    const interruption = requests.length > 0 ? this.#cancellation.order : undefined;
    let earliest: { request?: Request; order: number } = { order: interruption ?? Infinity };
    for (const request of requests) {
      const order = this.#cancellation.orderOf(request) ?? Infinity;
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
    const isForced = this.delivery.forcesReplay && order > this.entries.loadedOrder;
    const isNeeded = this.entries.mustSuspend && !this.gates.isWriting && !requests.some(({ isWorking }) => isWorking);
    if ((isForced || isNeeded) && !request?.unrecorded) {
      this.#forceReplay((request ?? requests[0]!).name);
      return;
    }
    if (Math.floor(order) > (this.delivery.lease.receivedOrder ?? 0)) {
      this.delivery.log.isMuted = false;
    }
    if (!request?.unrecorded) {
      this.#receivedOrder = Math.max(this.#receivedOrder, order);
    }
    if (request) {
      this.#release(request);
    } else {
      this.#cancellation.release(requests).forEach((named) => this.#cancel(named));
    }
    this.#waiter.noteProgress();
    this.#wake();
  }

  /** A suspension on an entry that has finished resumes at once. A new child has not finished, so that needs a snooze. */
  #forceReplay(name: string): void {
    const awaits = this.entries.get(name)?.finishOrder ? [name] : [];
    this.#suspend({ awaits, awaitsAll: false }, name);
  }

  #suspend(awaited: Omit<Awaits, "receivedOrder">, at: string): void {
    if (this.gates.prepareSuspension()) {
      this.calls.suspend({ ...awaited, receivedOrder: Math.floor(this.#receivedOrder) }, at);
    }
  }

  #release(request: Request): void {
    this.#requests.delete(request);
    this.#requests.forEach((other) => (other.wasOvertaken = true));
    this.#cancellation.hasSeenFailure ||= request.hasFailed;
    this.gates.noteReleased(request, this.#requests);
    if (request.stepError) {
      request.demand.onStepError?.(request.stepError.copy);
    }
    if (request.unrecorded) {
      request.reject(request.unrecorded.error);
    } else {
      request.resolve();
    }
  }

  /** Records the held requests, which are the only ones left, unless a branch may still add one. */
  #interrupt(held: Request[]): void {
    const cancellation = this.#cancellation;
    if (cancellation.isRecording || !this.#isEarliest(this.entries.cancellation!.position, held)) {
      return;
    }
    const mayAllHaveLost = held.every((request) => request.wasOvertaken);
    if (this.#waiter.delaysInterruption(mayAllHaveLost) || !this.replay.mayRelease(Infinity, this.#waiter)) {
      return;
    }
    cancellation.isRecording = true;
    const recorded = this.entries.recordInterruption(held.map((request) => cancellation.nameOf(request)));
    this.calls.track(recorded.then(this.#wake, (error: Error) => this.calls.halt(error)));
  }

  #cancel(request: Request): void {
    this.#requests.delete(request);
    request.reject(new Cancelled(this.#cancellation.nameOf(request)));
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
      this.#suspend({ awaits: names.slice(0, maxAwaits), awaitsAll }, names[0]!);
    }
  }

  /** Returns the stored entries that calls are waiting for. Children come last, so that maxAwaits drops them rather than deadlines. */
  #pendingNames(requests: Request[]): string[] {
    const waiting = requests.filter((request) => !request.isWorking).sort((a, b) => Number(a.isForChildren) - Number(b.isForChildren));
    return [...new Set(waiting.flatMap((request) => request.unfinishedNames()))];
  }
}
