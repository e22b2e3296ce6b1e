/**
 * Uses Sentry, version 8 or newer, if the application has set it up. It imports nothing of Sentry: each of its packages, for whatever
 * runtime or framework, registers its scopes in one global.
 */
import { continueTrace, type TraceHeaders } from "./trace.js";

/** How long one flush may take. */
const flushMs = 2000;
/** Sentry sets this property of an error that it has captured, and ignores an error that has it. */
const capturedProperty = "__sentry_captured__";

interface Scope {
  clone(): Scope;
  clearBreadcrumbs(): void;
  getClient(): { flush(timeoutMs: number): PromiseLike<boolean> } | undefined;
  getScopeData(): { fingerprint: string[] };
  setFingerprint(fingerprint: string[]): void;
  setTags(tags: Record<string, string>): void;
  captureException(error: unknown, hint: object): void;
}

interface Carrier {
  defaultCurrentScope?: Scope;
  /** The strategy for asynchronous contexts, which a browser lacks. */
  acs?: {
    getCurrentScope(): Scope;
    withIsolationScope<T>(fn: (isolation: Scope) => T): T;
    withSetIsolationScope<T>(isolation: Scope, fn: () => T): T;
  };
}

/** The scopes of one attempt, with the tags and breadcrumbs that its handler has added. */
export interface SentryScopes {
  current: Scope;
  isolation: Scope;
}

/** The error that has made an execution a dead letter. */
export interface FinalFailure<Thrown = unknown> {
  error: Thrown;
  tags: Record<string, string>;
  trace: TraceHeaders;
  scopes?: SentryScopes;
}

/** Sends events, and resolves when they have left. */
export type SentrySink = (failures: FinalFailure[]) => Promise<void>;

const scopeOf = (carrier: Carrier | undefined) => carrier?.acs?.getCurrentScope() ?? carrier?.defaultCurrentScope;

/** There is one carrier for each version that is loaded. */
function findCarrier(): Carrier | undefined {
  const carriers = (globalThis as { __SENTRY__?: Record<string, Carrier | undefined> }).__SENTRY__;
  return carriers && Object.values(carriers).find((carrier) => scopeOf(carrier)?.getClient());
}

export function hasSentry(): boolean {
  return findCarrier() !== undefined;
}

/**
 * Calls a handler in scopes of its own, so that its tags and breadcrumbs do not appear in the events of other jobs. They keep the
 * application's tags, but not its breadcrumbs, which are about other jobs and requests.
 */
export function withSentryScopes<T>(attempt: { sentryScopes?: SentryScopes }, handler: () => T): T {
  const strategy = findCarrier()?.acs;
  if (!strategy) {
    return handler();
  }
  return strategy.withIsolationScope((isolation) => {
    const current = strategy.getCurrentScope();
    current.clearBreadcrumbs();
    isolation.clearBreadcrumbs();
    attempt.sentryScopes = { current, isolation };
    return handler();
  });
}

/** The sink for the Sentry of this process or thread. */
export const sendToSentry: SentrySink = async (failures) => {
  const carrier = findCarrier();
  if (carrier) {
    for (const failure of failures) {
      const own: { sentryScopes?: SentryScopes } = {}; // for a handler that has run elsewhere, or not at all
      const send = () => capture(carrier, { ...failure, scopes: failure.scopes ?? own.sentryScopes });
      continueTrace(failure.trace, () => withSentryScopes(own, send));
    }
    await flushSentry();
  }
};

export async function flushSentry(): Promise<void> {
  await scopeOf(findCarrier())?.getClient()?.flush(flushMs);
}

/** Keeps Sentry from capturing an error. */
export function hideFromSentry(error: unknown): void {
  Reflect.defineProperty(Object(error) as object, capturedProperty, { value: true, configurable: true, writable: true });
}

/** Reports whether a listener for uncaught exceptions is Sentry's, which ends the process unless there are others. */
export function isSentryListener(listener: object): boolean {
  return "_errorHandler" in listener;
}

let captures = 0;

function capture(carrier: Carrier, { error, tags, scopes }: FinalFailure): void {
  const target = Object(error) as object;
  if (Reflect.get(target, capturedProperty)) {
    return; // The application has reported it.
  }
  const scope = (scopes?.current ?? scopeOf(carrier)!).clone();
  scope.setTags(tags);
  // Sentry drops an event that equals the previous one. This fingerprint makes them differ, and groups them as no fingerprint does.
  const hasFingerprint = [scope, scopes?.isolation].some((one) => one?.getScopeData().fingerprint.length);
  if (captures++ % 2 === 1 && !hasFingerprint) {
    scope.setFingerprint(["{{ default }}"]);
  }
  const send = () => scope.captureException(error, { mechanism: { type: "carillon", handled: false } });
  if (scopes && carrier.acs) {
    carrier.acs.withSetIsolationScope(scopes.isolation, send);
  } else {
    send();
  }
  Reflect.deleteProperty(target, capturedProperty); // Another job may throw the same object.
}
