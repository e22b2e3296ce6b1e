// Replacements for real time. Each lasts until its test ends.
import type { TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import type { Interceptor } from "@connectrpc/connect";

/**
 * Puts setTimeout and performance.now on a clock that advances by 10 ms in each iteration of the event loop. It suits tests without
 * I/O, which then take the same virtual time on every machine.
 */
export function useVirtualClock(t: TestContext): void {
  let now = 0;
  let running = true;
  const timers = new Set<{ at: number; fire: () => void }>();
  t.mock.method(performance, "now", () => now);
  t.mock.method(globalThis, "clearTimeout", timers.delete.bind(timers));
  t.mock.method(globalThis, "setTimeout", (fire: () => void, ms = 0) => {
    const timer = { at: now + ms, fire };
    timers.add(timer);
    return timer;
  });
  const ticking = (async () => {
    while (running) {
      await setImmediate();
      now += 10;
      [...timers].forEach((timer) => timer.at <= now && timers.delete(timer) && timer.fire());
    }
  })();
  t.after(() => ((running = false), ticking));
}

/** Returns an interceptor under which a call's deadline passes just as its second try ends, and never in the middle of a try. */
export function deadlineAfterTwoTries(t: TestContext): Interceptor {
  const began = performance.now();
  let tries = 0;
  t.mock.method(performance, "now", () => (tries < 2 ? began : began + 3_600_000));
  return (next) => (request) => next(request).finally(() => tries++);
}
