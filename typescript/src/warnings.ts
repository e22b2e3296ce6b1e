import type { ReadableHeader } from "./header.js";

/** Says that a call succeeded but may not do what its caller expects. */
export interface ServerWarning {
  /** A stable name, such as `job_finished`. */
  code: string;
  /** What happened, and what to do about it. */
  message: string;
}

/** Receives the server's warnings. */
export type WarningHandler = (warning: ServerWarning) => void;

/** How long the default handler does not log a code again. */
const intervalMs = 60_000;
/** Bounds the codes that the default handler remembers. */
const maxCodes = 100;

/** Returns the default handler, which logs each code to the console at most once a minute. */
export function warningLogger(): WarningHandler {
  const logged = new Map<string, number>();
  return ({ code, message }) => {
    const now = performance.now();
    if (now - (logged.get(code) ?? -Infinity) < intervalMs) {
      return;
    }
    if (logged.size >= maxCodes) {
      logged.clear();
    }
    logged.set(code, now);
    console.warn("server warning", { code, message });
  };
}

/** Returns headers that have the given warnings too. It does not modify those that it gets. */
export function withWarnings(headers: Headers, warnings: ServerWarning[]): Headers {
  const extended = warnings.length === 0 ? headers : new Headers(headers);
  for (const { code, message } of warnings) {
    const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
    extended.append("Carillon-Warning", JSON.stringify({ code, message }).replace(/[^ -~]/g, escape));
  }
  return extended;
}

/** Returns the warnings in a response's headers. Each header is a JSON object, and `Headers` joins them with commas. */
export function readWarnings(headers: ReadableHeader): ServerWarning[] {
  const value = headers.get("Carillon-Warning");
  try {
    return value === null ? [] : (JSON.parse(`[${value}]`) as ServerWarning[]).map(({ code, message }) => ({ code, message }));
  } catch {
    return []; // A malformed warning must not fail a call that succeeded.
  }
}
