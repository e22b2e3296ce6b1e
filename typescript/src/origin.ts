/** Finds the type and the location of a handler's error, by which the server groups failures. */
import { NonRetryable, RetryAfter } from "./attempt-errors.js";
import { errorTypeKey } from "./keys.js";

/** The server keeps less than this of either. */
const maxChars = 512;
/** Longer lines of a stack trace are not frames. */
const maxLineChars = 2000;

/** A line of a stack trace in the format of V8, or in that of Firefox and Safari. */
const framePattern = /^(?:\s+at (?:async )?(?:.*? \()?|[^@\s]*@)(.+?):(\d+):\d+\)?$/;
/** Excludes the runtime's own modules, evaluated code, and the programs that this library embeds. */
const filePattern = /^(?:[/\\]|[A-Za-z]:\\|[a-z][a-z-]*:\/\/)/;

/** Matches this module, or the chunk that scripts/build.js has put it in. */
const thisFilePattern = /^(.*\/)(?:src|cjs)\/(?:origin|carillon-[A-Z\d]{8})\.js$/;

interface Frame {
  file: string;
  line: string;
}

/** Returns the name of an error, or that of its class if the error has only inherited a generic one. */
export function typeOf(error: unknown): string {
  if (typeof error !== "object" || error === null) {
    return error === null ? "null" : typeof error;
  }
  const { [errorTypeKey]: declared, name, constructor } = error as Partial<Error> & { [errorTypeKey]?: string };
  const hasOwnName = error instanceof Error ? name !== "Error" : "stack" in error;
  const type = [declared, hasOwnName && name, constructor?.name].find((candidate) => typeof candidate === "string" && candidate !== "");
  return wellFormed((type || "Object").slice(0, maxChars));
}

/** Skips the errors at the start of a chain of causes that only say how to retry. */
export function withoutRetryAdvice(chain: unknown[]): unknown[] {
  const isAdvice = (error: unknown) => (error instanceof NonRetryable || error instanceof RetryAfter) && error.cause instanceof Error;
  const first = Math.max(0, chain.findIndex((error) => !isAdvice(error)));
  return [...chain.slice(first), ...chain.slice(0, first)];
}

/**
 * Returns the innermost frame of the application's code in the first stack trace that has one. A trace has only ten frames, and none
 * from before a callback, so it falls back to the innermost frame of a dependency.
 */
export function locationOf(traces: string[]): string {
  const frames = traces.flatMap(framesOf).filter((frame) => !isOwnFile(frame.file));
  const locations = frames.map(({ file, line }) => `${relative(file)}:${line}`);
  const location = locations.find((one) => !/(^|\/)node_modules\//.test(one)) ?? locations[0] ?? "";
  return wellFormed(location.slice(-maxChars));
}

function framesOf(trace: string): Frame[] {
  return trace.split("\n").flatMap((text) => {
    const [, file = "", line = ""] = (text.length <= maxLineChars && framePattern.exec(text)) || [];
    return filePattern.test(file) ? [{ file: pathOf(file), line }] : [];
  });
}

/** Converts a file URL or a Windows path to a path with slashes. */
function pathOf(file: string): string {
  if (!file.startsWith("file://")) {
    return file.replaceAll("\\", "/");
  }
  const { pathname } = new URL(file);
  return decodeURIComponent(pathname).replace(/^\/(?=[A-Za-z]:)/, "");
}

/** The directory of this library's builds. It is empty in a bundle, whose files have the application's code too. */
let ownDirectory: string | undefined;

function isOwnFile(file: string): boolean {
  ownDirectory ??= thisFilePattern.exec(framesOf(new Error().stack ?? "")[0]?.file ?? "")?.[1] ?? "";
  const isLinked = ownDirectory !== "" && ["src/", "cjs/"].some((build) => file.startsWith(ownDirectory + build));
  return isLinked || file.includes("/node_modules/@carillon-scheduler/client/");
}

/** Removes the working directory, or else that of the main module, so that a location is the same on every host and in every release. */
function relative(file: string): string {
  const { process } = globalThis as { process?: Partial<NodeJS.Process> };
  const roots = [`${process?.cwd?.() ?? ""}/`, process?.argv?.[1] ?? ""].map((path) => pathOf(path).replace(/[^/]*$/, ""));
  const root = roots.find((directory) => directory.length > 1 && file.startsWith(directory));
  return file.slice(root?.length ?? 0);
}

function wellFormed(text: string): string {
  return text.replace(/[\0\p{Surrogate}]/gu, "\uFFFD");
}
