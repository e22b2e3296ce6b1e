// The handlers of sentry.test.ts, in a module that sets up Sentry itself unless that has been done.
import { Kind, NonRetryable, route, Snooze, type Execution } from "@carillon-scheduler/client";
import * as Sentry from "@sentry/node";

if (!Sentry.getClient()) {
  await import("./sentry-setup.js");
}

const shared = new Error("shared");

const handlers: Record<string, (e: Execution) => unknown> = {
  fail: (e) => Promise.reject(new RangeError(`attempt ${e.attempt}`)),
  fatal: () => Promise.reject(new NonRetryable("fatal")),
  recover: (e) => e.attempt > 1 || Promise.reject(new Error("retried")),
  snooze: () => Promise.reject(new Snooze(3_600_000)),
  suspend: (e) => e.wait("never"),
  shared: () => Promise.reject(shared),
  tag(e) {
    Sentry.setTag("customer", "ada");
    return handlers.fail!(e);
  },
  reported() {
    const error = new Error("reported");
    Sentry.captureException(error);
    throw error;
  },
  uncaught: () => new Promise(() => setImmediate(() => void JSON.parse("{"))),
  hang: () => new Promise(() => {}),
};

export default route(...Object.entries(handlers).map(([name, run]) => new Kind<unknown, unknown>(name).handle((_, e) => run(e))));
