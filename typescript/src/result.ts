// Oversized results. The marks are the same as those of the Go SDK, `carillon work` and `carillon relay`.
import type { Execution } from "./gen/carillon/v1/execution_pb.js";

/** The limit for a result. */
export const maxResultBytes = 256 << 10;
/** How much of each end is kept. The rest of the limit is for the line between them. */
const keptPerEnd = maxResultBytes / 2 - 64;
const middleMark = /\n\[carillon: output truncated, (\d+) of (\d+) bytes omitted\]\n/g;
const endMark = `\n[carillon: response truncated, it has more than ${maxResultBytes} bytes]\n`;

/** Thrown by {@link resultOf} if the work succeeded, but its result exceeded 256 KiB. */
export class ResultTruncated extends Error {
  override name = "ResultTruncated";
}

/**
 * Returns an execution's result, in whichever payload format it was requested. Call it before decoding a result: it throws
 * {@link ResultTruncated} if a part is missing.
 */
export function resultOf(execution: Execution): Uint8Array {
  const text = execution.resultText ?? execution.resultJson;
  const result = text === undefined ? execution.result : new TextEncoder().encode(text);
  if (isMarked(result)) {
    throw new ResultTruncated(`execution ${execution.id}: the result was truncated, because it exceeded ${maxResultBytes} bytes`);
  }
  return result;
}

/** The size must agree with the mark, so a result may quote one. */
function isMarked(result: Uint8Array): boolean {
  const text = new TextDecoder().decode(result);
  for (const [mark, omitted, total] of text.matchAll(middleMark)) {
    if (Number(total) > maxResultBytes && Number(total) - Number(omitted) === result.length - mark.length) {
      return true;
    }
  }
  return result.length > maxResultBytes - 4 && text.endsWith(endMark);
}

/**
 * Returns a result that is within the limit. Longer text keeps its beginning and end, around a line that counts the omitted bytes.
 * Nothing is kept of binary data, whose pieces might decode as something else.
 */
export function truncated(result: Uint8Array, contentType: string): Uint8Array {
  if (result.length <= maxResultBytes) {
    return result;
  }
  const kept = isProtobuf(contentType) || !isUtf8(result) ? 0 : keptPerEnd;
  const isInsideCharacter = (i: number) => ((result[i] ?? 0) & 0xc0) === 0x80;
  let [from, to] = [kept, result.length - kept];
  while (from > 0 && isInsideCharacter(from)) from--;
  while (isInsideCharacter(to)) to++;
  const mark = new TextEncoder().encode(`\n[carillon: output truncated, ${to - from} of ${result.length} bytes omitted]\n`);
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
