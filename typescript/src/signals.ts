/** The signals that stop a worker, for Node.js. */
import { stopsBySignal, stopSignals } from "./shutdown.js";

/** Signals this close together count as one. A process gets two if a terminal signals its group, and a parent such as npm forwards that. */
const repeatMs = 200;

/** Aborts `stop` at the first signal and `hurry` at the second, until `close` is called. */
export function watchSignals(): { stop: AbortSignal; hurry: AbortSignal; close(): void } {
  const stop = new AbortController();
  const hurry = new AbortController();
  stopsBySignal.add(stop.signal);
  let ignoring: Promise<void> | undefined;
  const signalled = () => {
    if (!stop.signal.aborted) {
      // The immediate follows a poll for I/O, which delivers the signals that arrived while the event loop was blocked.
      ignoring = new Promise((resolve) => setTimeout(() => setImmediate(resolve), repeatMs));
      void ignoring.then(() => (ignoring = undefined));
      stop.abort();
    } else if (!ignoring) {
      hurry.abort();
    }
  };
  const remove = () => stopSignals.forEach((signal) => process.off(signal, signalled));
  stopSignals.forEach((signal) => process.on(signal, signalled));
  // An idle worker stops at once. Without a listener, the repeated signal would kill the process during the application's cleanup.
  return { stop: stop.signal, hurry: hurry.signal, close: () => (ignoring ? void ignoring.then(remove) : remove()) };
}
