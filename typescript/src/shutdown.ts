/**
 * Recognizes the failures that a worker's own stop signal causes. Ctrl-C, dumb-init and systemd signal a worker and its handlers'
 * subprocesses together. The worker cannot see the signals that a subprocess receives, so it infers them from the error and its time.
 */
import { causesAndMembers } from "./outcome.js";
import { sleep } from "./time.js";

export const stopSignals: readonly NodeJS.Signals[] = ["SIGINT", "SIGTERM", "SIGHUP"];

/** The orders to stop that only one of those signals gives. */
export const stopsBySignal = new WeakSet<AbortSignal>();

/** The exit codes by which shells report those signals. */
const shellCodes: unknown[] = [129, 130, 143];
/** The longest time between the worker's signal and the end of a subprocess for them to have the same cause. */
const skewMs = 500;

/** Follows the order to stop one run. */
export class Shutdown {
  /** Is set while failed handlers wait for the event loop to deliver signals. */
  polling: Promise<void> | undefined;
  readonly #stop: AbortSignal;
  #beganAt = -Infinity;

  constructor(stop: AbortSignal) {
    this.#stop = stop;
  }

  begin(): void {
    this.#beganAt = performance.now();
  }

  /** Reports whether the stop signal has caused a handler's error. The subprocess may have been faster than the worker. */
  async explains(error: unknown): Promise<boolean> {
    const exits = exitsIn(error);
    if (exits.some((exit) => shellCodes.includes(exit) || stopSignals.some((name) => name === exit))) {
      await sleep(skewMs, this.#stop);
      return this.#stop.aborted;
    }
    // A program that handles the signal may exit with any code, and a handler may throw an error of its own for that.
    if (exits.length === 0 && !stopsBySignal.has(this.#stop)) {
      return false;
    }
    await (this.polling ??= afterPoll().finally(() => (this.polling = undefined)));
    return performance.now() - this.#beganAt < skewMs;
  }
}

/** Returns the signals and exit codes of the subprocesses in an error, as node:child_process and execa report them. */
function exitsIn(error: unknown): unknown[] {
  try {
    const objects = causesAndMembers(error).filter((one): one is Record<string, unknown> => typeof one === "object" && one !== null);
    return objects.filter((one) => "signal" in one).map(({ signal, status, exitCode, code }) => signal ?? status ?? exitCode ?? code);
  } catch {
    return []; // A getter has thrown.
  }
}

/** Only the second immediate is certain to follow a poll for I/O. A browser has neither immediates nor signals. */
function afterPoll(): Promise<void> {
  return new Promise((resolve) => ("setImmediate" in globalThis ? setImmediate(() => setImmediate(resolve)) : resolve()));
}
