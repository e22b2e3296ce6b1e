/** Warnings about calls that work, but probably not as their author expects. */

const intervalMs = 60_000;
const maxPerInterval = 100;
const recent = new WeakMap<object, { since: number; messages: Set<string> }>();

/** Logs a message at most once a minute, because such a call is usually made for every job. */
export function warnOfUsage(logger: Pick<Console, "warn"> = console, message: string): void {
  const now = performance.now();
  let logged = recent.get(logger);
  if (logged === undefined || now - logged.since >= intervalMs) {
    recent.set(logger, (logged = { since: now, messages: new Set() }));
  }
  if (!logged.messages.has(message) && logged.messages.size < maxPerInterval) {
    logged.messages.add(message);
    logger.warn(message);
  }
}
