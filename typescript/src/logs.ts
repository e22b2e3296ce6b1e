import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { LogLevel, LogLineSchema, type LogLine } from "./gen/carillon/v1/execution_pb.js";
import { linesKey } from "./keys.js";

/** The limit for the text of one line. */
const maxLineBytes = 4 << 10;
/** How much of the start and of the end of a log the server keeps. */
const headBytes = 16 << 10;
const tailBytes = 48 << 10;
/** What a line counts in addition to its text. */
const lineOverhead = 32;

const encoder = new TextEncoder();
const scratch = new Uint8Array(maxLineBytes);

interface Entry {
  line: LogLine;
  bytes: number;
}

/**
 * The log of one attempt. If the worker has `captureLogs`, its lines are stored on the server, and otherwise they are discarded.
 * Each method takes a message and optional fields, which are appended as key=value. Logging never blocks or throws.
 */
export class AttemptLog {
  /** @internal */ readonly [linesKey] = new LogLines();

  debug(message: string, fields?: Record<string, unknown>): void {
    this[linesKey].write(LogLevel.DEBUG, message, fields);
  }

  info(message: string, fields?: Record<string, unknown>): void {
    this[linesKey].write(LogLevel.INFO, message, fields);
  }

  warn(message: string, fields?: Record<string, unknown>): void {
    this[linesKey].write(LogLevel.WARN, message, fields);
  }

  error(message: string, fields?: Record<string, unknown>): void {
    this[linesKey].write(LogLevel.ERROR, message, fields);
  }
}

/** Buffers the lines of an attempt's log until the server has them. */
export class LogLines {
  /** Is called for each message. While it is unset, messages are discarded. */
  onLines: (() => void) | undefined;
  /** Is set while a replay repeats what an earlier attempt has logged. */
  isMuted = false;

  /** The lines that the server has not acknowledged. If there are too many, the oldest of the tail are dropped. */
  #head: Entry[] = [];
  readonly #tail: Entry[] = [];
  /** The size of all lines that were ever in the head, and of those that are in the tail now. */
  #headBytes = 0;
  #tailBytes = 0;
  #last = 0n;

  /** The size of the unsent lines. */
  get unsentBytes(): number {
    return this.#head.reduce((sum, entry) => sum + entry.bytes, this.#tailBytes);
  }

  /** The lines that have not been acknowledged, oldest first. */
  unsent(): LogLine[] {
    return [...this.#head, ...this.#tail].map((entry) => entry.line);
  }

  /** Forgets the lines up to and including a number. */
  acknowledge(number: bigint): void {
    this.#head = this.#head.filter((entry) => entry.line.number > number);
    while (this.#tail.length > 0 && this.#tail[0]!.line.number <= number) {
      this.#tailBytes -= this.#tail.shift()!.bytes;
    }
  }

  /** Hands over the unsent lines. Later ones are discarded. */
  close(): LogLine[] {
    this.onLines = undefined;
    if (this.#last === 0n) {
      return [];
    }
    const lines = this.unsent();
    this.acknowledge(this.#last);
    return lines;
  }

  write(level: LogLevel, message: string, fields?: Record<string, unknown>): void {
    if (this.onLines === undefined || this.isMuted) {
      return;
    }
    const time = timestampFromMs(Date.now());
    for (let rest of textOf(message, fields).replaceAll("\0", "\uFFFD").split(/\r?\n/)) {
      do {
        // A line that is too long continues in the next.
        const { read, written } = encoder.encodeInto(rest, scratch);
        const text = new TextDecoder().decode(scratch.subarray(0, written));
        this.#add({ line: create(LogLineSchema, { number: ++this.#last, time, level, text }), bytes: written + lineOverhead });
        rest = rest.slice(read);
      } while (rest !== "");
    }
    this.onLines();
  }

  #add(entry: Entry): void {
    if (this.#headBytes < headBytes) {
      this.#head.push(entry);
      this.#headBytes += entry.bytes;
      return;
    }
    this.#tail.push(entry);
    this.#tailBytes += entry.bytes;
    while (this.#tailBytes - this.#tail[0]!.bytes >= tailBytes) {
      this.#tailBytes -= this.#tail.shift()!.bytes;
    }
  }
}

/** An upper bound on the size of lines in a request. */
export function sizeOfLines(lines: LogLine[]): number {
  return lines.reduce((sum, line) => sum + 3 * line.text.length + lineOverhead, 0);
}

function textOf(message: unknown, fields: Record<string, unknown> | undefined): string {
  let text = "";
  try {
    text = String(message).replace(/\r?\n$/, "");
    for (const [key, value] of Object.entries(fields ?? {})) {
      text += ` ${key}=${valueText(value)}`;
    }
  } catch {
    text += " [a value cannot be printed]"; // such as one that contains itself
  }
  return text;
}

function valueText(value: unknown): string {
  if (typeof value === "object" && !(value instanceof Error)) {
    return JSON.stringify(value, (_, inner: unknown) => (typeof inner === "bigint" ? String(inner) : inner));
  }
  return quoted(value);
}

/** Converts a value to text, in quotes unless that is a single word. */
function quoted(value: unknown): string {
  const text = String(value);
  return /^[^\s"=]+$/.test(text) ? text : JSON.stringify(text);
}
