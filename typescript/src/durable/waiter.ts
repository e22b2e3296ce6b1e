import { durationMs } from "@bufbuild/protobuf/wkt";
import type { Delivery } from "../delivery.js";
import { JournalKind } from "../gen/carillon/v1/journal_service_pb.js";
import { maxTimerMs } from "../timeout.js";
import type { Calls } from "./calls.js";
import type { Entries } from "./entries.js";
import type { JournalStore } from "./store.js";

/** How long one poll waits while other branches are running. */
const watchMs = 30_000;
/** How long ordinary timers and I/O can delay an attempt in which nothing else happens, and how often they are checked. */
const maxOrdinaryMs = 60_000;
const ordinaryCheckMs = 5;
/** How long they can delay a cancellation, and how long work that cannot be seen does if only the losers of races may be waiting. */
const maxInterruptionDelayMs = 10_000;
const unseenWorkMs = 1000;
/** The part of the attempt timeout in which an attempt lingers. The rest is for the steps that follow. */
const lingerShareOfTimeout = 0.25;

/** Waits in memory for an attempt's pending entries, as long as another branch is running or the attempt may linger. */
export class Waiter {
  /** When the handler last made a call or received an outcome, and when any of its branches was last seen running. */
  #progressAt = 0;
  #activeAt = 0;
  /** Whether the worker has ended a linger since the last progress. */
  #mustFreeSlot = false;
  #longPoll: { names: Set<string>; isLinger: boolean } | undefined;
  #isChecking = false;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #timerAt = Infinity;

  constructor(
    private readonly delivery: Delivery,
    private readonly calls: Calls,
    private readonly entries: Entries,
    private readonly store: JournalStore,
    /** Is called when something may have changed. */
    private readonly wake: () => void,
  ) {}

  noteProgress(): void {
    this.#progressAt = this.#activeAt = performance.now();
    this.#mustFreeSlot = false;
  }

  /** Waits for some pending entries. It returns false if the attempt should be suspended instead. */
  wait(names: string[], isWorking: boolean): boolean {
    if (names.length === 0) {
      this.#endLongPoll();
      return true;
    }
    if (isWorking || !this.calls.isAwaited || this.waitsForOrdinaryWork(names[0]!)) {
      this.#activeAt = performance.now();
      this.#poll(names, watchMs, false);
      return true;
    }
    const lingerMs = this.#lingerLeftMs();
    if (lingerMs > 0 && names.some((name) => this.#mayEndWithin(name, lingerMs))) {
      this.#poll(names, lingerMs, true);
      return true;
    }
    if (names.some((name) => this.entries.isStale(name))) {
      this.check(names);
      return true;
    }
    return false;
  }

  /** Reports whether a branch is in a timer or in I/O outside a step. It fails the attempt if that is a long timer. */
  waitsForOrdinaryWork(beside: string): boolean {
    const work = this.delivery.scope?.ordinaryWork() ?? [];
    const ms = work.find(({ timerMs = 0 }) => timerMs > maxOrdinaryMs)?.timerMs;
    if (ms !== undefined) {
      this.calls.refuse(
        `an ordinary timer of ${ms} ms is running while the handler waits for "${beside}", and it would start again in each ` +
          `attempt; use execution.sleep("timeout", ${ms}) or the option timeoutMs instead, or clear the timer first`,
      );
      return true;
    }
    // Work that goes on for longer is probably a library's background loop, which the handler has happened to start.
    const waits = work.length > 0 && performance.now() < this.#progressAt + maxOrdinaryMs;
    if (waits) {
      this.wakeIn(ordinaryCheckMs);
    }
    return waits;
  }

  /** Reports whether a branch may be on its way to a durable call, and would miss the cancellation. */
  delaysInterruption(mayAllHaveLost: boolean): boolean {
    return this.waitsForShortWork(mayAllHaveLost) || !this.calls.isAwaited;
  }

  /** Reports whether a branch is in a short timer or in I/O outside a step, and if so checks again soon. */
  waitsForShortWork(mayBeUnseen = false): boolean {
    const work = this.delivery.scope?.ordinaryWork() ?? [];
    const hasWork = work.some(({ timerMs = 0 }) => timerMs < maxInterruptionDelayMs);
    const idleMs = performance.now() - this.#progressAt;
    const waits = (hasWork && idleMs < maxInterruptionDelayMs) || (mayBeUnseen && idleMs < unseenWorkMs);
    if (waits) {
      this.wakeIn(ordinaryCheckMs);
    }
    return waits;
  }

  #lingerLeftMs(): number {
    const { lingerMs, timeoutAt, lease } = this.delivery;
    const latest = lease.attemptTimeout ? timeoutAt! - durationMs(lease.attemptTimeout) * (1 - lingerShareOfTimeout) : Infinity;
    return this.#mustFreeSlot || this.entries.mustSuspend ? 0 : Math.min(this.#activeAt + lingerMs, latest) - performance.now();
  }

  #mayEndWithin(name: string, ms: number): boolean {
    const entry = this.entries.get(name)!;
    return entry.kind === JournalKind.WAIT || entry.kind === JournalKind.CHILD || this.entries.msUntilDeadline(entry) <= ms;
  }

  /** Asks for the outcomes of pending entries without waiting. */
  check(names: string[]): void {
    if (!this.#isChecking) {
      this.#isChecking = true;
      this.#send(names, 0, false, () => (this.#isChecking = false));
    }
  }

  /** Starts a long poll, unless the one in progress will do. */
  #poll(names: string[], waitMs: number, isLinger: boolean): void {
    const current = this.#longPoll;
    if (current && (current.isLinger || !isLinger) && names.every((name) => current.names.has(name))) {
      return;
    }
    const poll = { names: new Set(names), isLinger };
    this.#longPoll = poll;
    this.#send(names, waitMs, isLinger, (hasResponse) => {
      if (this.#longPoll === poll) {
        this.#longPoll = undefined;
        this.#mustFreeSlot ||= !hasResponse;
      }
    });
  }

  #send(names: string[], waitMs: number, isLinger: boolean, ended: (hasResponse: boolean) => void): void {
    this.entries.poll({ names, waitMs, isLinger }).then(
      (hasResponse) => {
        ended(hasResponse);
        this.wake();
      },
      (error: Error) => this.calls.ending ?? this.calls.halt(error),
    );
  }

  #endLongPoll(): void {
    if (this.#longPoll) {
      this.#longPoll = undefined;
      this.store.endPoll();
    }
  }

  /** Calls `wake` after a time, or earlier. */
  wakeIn(ms: number): void {
    const at = performance.now() + ms;
    if (at < this.#timerAt) {
      clearTimeout(this.#timer);
      this.#timerAt = at;
      const fire = () => {
        this.#timerAt = Infinity;
        this.wake();
      };
      this.#timer = setTimeout(fire, Math.min(Math.ceil(ms), maxTimerMs));
    }
  }

  stop(): void {
    clearTimeout(this.#timer);
    this.#endLongPoll();
  }
}
