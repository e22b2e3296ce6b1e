import { durationFromMs as fromWholeMs, type Duration } from "@bufbuild/protobuf/wkt";

/** The duration of so many milliseconds, rounded up: of a fraction protobuf's own makes a message that cannot be encoded. */
export function durationFromMs(ms: number): Duration {
  return fromWholeMs(Math.ceil(ms));
}

/** The sleeps on each signal. They share one listener, because Node.js warns of a leak when a signal has more than ten. */
const sleepsOf = new WeakMap<AbortSignal, Set<() => void>>();

function endSleeps(this: AbortSignal): void {
  sleepsOf.get(this)?.forEach((end) => end());
}

/** Calls end when the signal is aborted, until the returned function is called. */
export function onAbort(signal: AbortSignal, end: () => void): () => void {
  const sleeps = sleepsOf.get(signal) ?? new Set();
  sleepsOf.set(signal, sleeps.add(end));
  signal.addEventListener("abort", endSleeps); // adding the same listener again does nothing
  return () => {
    sleeps.delete(end);
    if (sleeps.size === 0) {
      signal.removeEventListener("abort", endSleeps);
    }
  };
}

/** Waits, and reports false if the signal was aborted first. */
export function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  if (signal?.aborted || ms <= 0) {
    return Promise.resolve(!signal?.aborted);
  }
  let resolve: (hasSlept: boolean) => void;
  // A timer inside the promise's executor would count as work of the handler that has caused it, and delay its suspension.
  const timer = setTimeout(end, ms);
  const stopListening = signal && onAbort(signal, end);
  function end() {
    clearTimeout(timer);
    stopListening?.();
    resolve(!signal?.aborted);
  }
  return new Promise((fulfil) => (resolve = fulfil));
}

/** Less than the 60 s after which common proxies close a quiet connection. */
export const proxySafeWaitMs = 55_000;

/** Delays between tries double from the first to the last, in milliseconds. */
export const firstDelayMs = 20;
const lastDelayMs = 2000;

/** The delay after so many tries; never less than the server asks for. Callers that failed together come back apart. */
export function backoff(tries: number, hintMs = 0): number {
  const delay = Math.max(Math.min(lastDelayMs, firstDelayMs * 2 ** (tries - 1)), hintMs);
  return delay * (1 + Math.random() / 2);
}
