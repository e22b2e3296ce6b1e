// Oversized and unencodable results. The marks are the same as those of the Go SDK, `carillon work` and `carillon relay`.
import { brand } from "./brand.js";
import { CarillonError, Code } from "./errors.js";
import type { Execution } from "./gen/carillon/v1/execution_pb.js";

/** The limit for a result. */
export const maxResultBytes = 256 << 10;
/** How much of each end is kept. The rest of the limit is for the line between them. */
const keptPerEnd = maxResultBytes / 2 - 64;
/** The most that is kept of each end if a proxy refuses a result. */
const briefPerEnd = 1 << 10;
const middleMark = /\n\[carillon: output truncated, (\d+) of (\d+) bytes omitted\]\n/g;
const endMark = `\n[carillon: response truncated, it has more than ${maxResultBytes} bytes]\n`;
const unavailablePrefix = "[carillon: result unavailable: ";
const maxReasonBytes = 500;

/** Thrown by {@link resultOf} if the work succeeded, but its result exceeded 256 KiB or a proxy's limit. */
export class ResultTruncated extends Error {
  override name = "ResultTruncated";
}

/** Thrown by {@link resultOf} if the work succeeded, but the handler returned a value that could not be encoded. */
export class ResultUnavailable extends Error {
  override name = "ResultUnavailable";
}

brand({ ResultTruncated, ResultUnavailable });

/**
 * Returns an execution's result, in whichever payload format it was requested. Call it before decoding a result: it throws
 * {@link ResultTruncated} if a part is missing, {@link ResultUnavailable} if the worker could not encode it, and a `CarillonError` with
 * `Code.PermissionDenied` if the caller may not read it.
 */
export function resultOf(execution: Execution): Uint8Array {
  if (execution.redacted) {
    const message = `the result of execution ${execution.id} needs permission to read payloads (a token with --read-payloads)`;
    throw new CarillonError(message, Code.PermissionDenied, { answered: true });
  }
  const text = execution.resultText ?? execution.resultJson;
  const result = text === undefined ? execution.result : new TextEncoder().encode(text);
  if (isTruncated(result)) {
    throw new ResultTruncated(
      `execution ${execution.id}: the result was truncated, because it exceeded ${maxResultBytes} bytes or a proxy's limit`,
    );
  }
  const reason = unavailableReason(result);
  if (reason !== undefined) {
    throw new ResultUnavailable(`execution ${execution.id} succeeded, but its result is unavailable: ${reason}`);
  }
  return result;
}

/** Returns the mark that replaces a result which cannot be encoded. */
export function unavailable(reason: string): Uint8Array {
  const line = new TextEncoder().encode(reason.replace(/\s+/g, " ")).subarray(0, maxReasonBytes);
  // Decoding as a stream drops a character that was cut in two.
  return new TextEncoder().encode(`${unavailablePrefix}${new TextDecoder().decode(line, { stream: true })}]`);
}

/** Returns the reason if a result is the mark that {@link unavailable} makes. */
export function unavailableReason(result: Uint8Array): string | undefined {
  if (result[0] !== unavailablePrefix.charCodeAt(0) || result.length > unavailablePrefix.length + maxReasonBytes + 1) {
    return undefined;
  }
  const text = new TextDecoder().decode(result);
  return text.startsWith(unavailablePrefix) && text.endsWith("]") && !text.includes("\n")
    ? text.slice(unavailablePrefix.length, -1)
    : undefined;
}

export function isTruncated(result: Uint8Array): boolean {
  return originalSize(result) > 0 || (result.length > maxResultBytes - 4 && new TextDecoder().decode(result).endsWith(endMark));
}

/** Returns the size of a result before its middle was omitted, or 0. The size must agree with the mark, so a result may quote one. */
function originalSize(result: Uint8Array): number {
  for (const [mark, omitted, total] of new TextDecoder().decode(result).matchAll(middleMark)) {
    if (Number(omitted) > 0 && Number(total) - Number(omitted) === result.length - mark.length) {
      return Number(total);
    }
  }
  return 0;
}

/**
 * Returns a result that is within the limit. Longer text keeps its beginning and end, around a line that counts the omitted bytes.
 * Nothing is kept of binary data, whose pieces might decode as something else.
 */
export function truncated(result: Uint8Array, contentType: string): Uint8Array {
  return result.length <= maxResultBytes ? result : withoutMiddle(result, contentType, keptPerEnd, result.length);
}

/** Returns a short form of a result that a proxy has refused. If it was truncated before, the mark still counts the original's bytes. */
export function brief(result: Uint8Array, contentType: string): Uint8Array {
  return withoutMiddle(result, contentType, Math.min(briefPerEnd, result.length >> 3), originalSize(result) || result.length);
}

function withoutMiddle(result: Uint8Array, contentType: string, textPerEnd: number, total: number): Uint8Array {
  const kept = isProtobuf(contentType) || !isUtf8(result) ? 0 : textPerEnd;
  const isInsideCharacter = (i: number) => ((result[i] ?? 0) & 0xc0) === 0x80;
  let [from, to] = [kept, result.length - kept];
  while (from > 0 && isInsideCharacter(from)) from--;
  while (isInsideCharacter(to)) to++;
  const omitted = total - from - (result.length - to);
  const mark = new TextEncoder().encode(`\n[carillon: output truncated, ${omitted} of ${total} bytes omitted]\n`);
  const short = new Uint8Array(from + mark.length + result.length - to);
  short.set(result.subarray(0, from));
  short.set(mark, from);
  short.set(result.subarray(to), from + mark.length);
  return short;
}

/** Reports whether a content type denotes the protobuf binary format. */
export function isProtobuf(contentType: string): boolean {
  return /^application\/(x-)?protobuf\s*(;|$)/i.test(contentType);
}

function isUtf8(bytes: Uint8Array): boolean {
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes);
    return true;
  } catch {
    return false;
  }
}
