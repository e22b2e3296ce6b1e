// Handlers that fail in different ways. A comment with a handler's name marks the line that its failure must point to.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Kind, NonRetryable, route, type Execution } from "@carillon-scheduler/client";
import { pino } from "pino";

class PaymentDeclined extends Error {}

async function charge(): Promise<never> {
  await sleep(1);
  throw new PaymentDeclined("declined"); // subclass, wrapped
}

const handlers: Record<string, (e: Execution, signal: AbortSignal) => unknown> = {
  subclass: charge,
  wrapped: () => charge().catch((cause: unknown) => Promise.reject(new NonRetryable("give up", { cause }))),
  inRuntime: () => readFileSync("/no/such/file"), // inRuntime
  inDependency: () => pino({ level: "no such level" }), // inDependency
  inLibrary: (e) => e.setProgress("x".repeat(1 << 20)), // inLibrary
  quoting: () => Promise.reject(new Error("it said:\n    at main (/other/program.js:1:1)")), // quoting
  any: () => Promise.any([Promise.reject(new Error("no mirror"))]), // any
  // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors
  text: () => Promise.reject("just text"),
  timeout: (_, signal) => sleep(3_600_000, undefined, { signal }).catch(() => Promise.reject(new Error("late"))), // timeout
  uncaught: () => new Promise(() => setImmediate(() => void JSON.parse("{"))), // uncaught
  exit: () => process.exit(3),
};

const routes = Object.entries(handlers).map(([name, run]) => new Kind<unknown, unknown>(name).handle((_, e, signal) => run(e, signal)));
export default route(...routes);
