// The handlers of sentry.test.ts, in a module that sets up Sentry itself unless that has been done.
import { setTimeout as sleep } from "node:timers/promises";
import { Kind, NonRetryable, route, Snooze, type Execution } from "@carillon-scheduler/client";
import * as Sentry from "@sentry/node";

if (!Sentry.getClient()) {
  await import("./sentry-setup.js");
}

Sentry.addBreadcrumb({ message: "of other work" });

const shared = new Error("shared");

const handlers: Record<string, (e: Execution, signal: AbortSignal) => unknown> = {
  fail: (e) => Promise.reject(new RangeError(`attempt ${e.attempt}`)),
  fatal: () => Promise.reject(new NonRetryable("fatal")),
  recover: (e) => e.attempt > 1 || Promise.reject(new Error("retried")),
  snooze: () => Promise.reject(new Snooze(3_600_000)),
  suspend: (e) => e.wait("never"),
  shared: () => Promise.reject(shared),
  tag(e, signal) {
    Sentry.setTag("customer", "ada");
    return handlers.fail!(e, signal);
  },
  crumb(e) {
    Sentry.addBreadcrumb({ message: `of ${e.id}` });
    throw new NonRetryable(e.id);
  },
  reported() {
    const error = new Error("reported");
    Sentry.captureException(error);
    throw error;
  },
  uncaught: () => new Promise(() => setImmediate(() => void JSON.parse("{"))),
  obey: (_, signal) => sleep(3_600_000, undefined, { signal }),
  hang: () => new Promise(() => {}),
};

const routes = Object.entries(handlers).map(([name, run]) => new Kind<unknown, unknown>(name).handle((_, e, signal) => run(e, signal)));
export default route(...routes);
