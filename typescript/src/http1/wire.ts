/** The part of HTTP/1.1 that unary calls to a node or a reverse proxy need. It does no I/O. */
import { Code, ConnectError } from "@connectrpc/connect";
import { fieldOf, type HeaderList } from "../header.js";

/** The limit for a response's headers, and for each line between its chunks. */
const maxTextBytes = 64 << 10;

const endOfLine = Buffer.from("\r\n");
const endOfHead = Buffer.from("\r\n\r\n");
const noBytes = Buffer.alloc(0);

export interface Http1Response {
  status: number;
  /** The names are in lower case. */
  header: HeaderList;
  body: Uint8Array;
  /** Whether the connection may carry another request. */
  isReusable: boolean;
}

/** Encodes headers, whose names must be in lower case. It leaves out those that say where the body ends. */
export function encodeFields(fields: Iterable<[string, string]>): string {
  let lines = "";
  for (const [name, value] of fields) {
    const line = `${name}: ${value}`;
    // Characters beyond Latin-1 would be cut to their low byte, which can be a line break too.
    if (/[^\t\x20-\x7e\x80-\xff]/.test(line)) {
      throw new ConnectError(`the header ${JSON.stringify(name)} contains a character that HTTP does not allow`, Code.Internal);
    }
    if (name !== "content-length" && name !== "transfer-encoding") {
      lines += `${line}\r\n`;
    }
  }
  return lines;
}

/** Encodes a POST request. `fields` is what {@link encodeFields} returns. */
export function encodeRequest(path: string, fields: string, body: Uint8Array): Buffer {
  const head = `POST ${path} HTTP/1.1\r\ncontent-length: ${body.length}\r\n${fields}\r\n`;
  const request = Buffer.allocUnsafe(head.length + body.length);
  request.set(body, request.write(head, "latin1"));
  return request;
}

/** A step of parsing. It yields when it needs more bytes. */
type Parsing<T> = Generator<void, T, Buffer>;

const malformed = (part: string) => new ConnectError(`the HTTP response has a malformed ${part}`, Code.Unavailable);

/** Parses one response. It must have a content length or chunks, since one that ends with its connection might be truncated. */
export class ResponseParser {
  readonly #maxBodyBytes: number;
  readonly #parsing = this.#response();
  readonly #chunks: Buffer[] = [];
  #bodyBytes = 0;
  #unread: Buffer = noBytes;

  constructor(maxBodyBytes: number) {
    this.#maxBodyBytes = maxBodyBytes;
    this.#parsing.next();
  }

  /** Takes the next bytes, and returns the response if they complete it. Throws if it is malformed or too large. */
  push(data: Buffer): Http1Response | undefined {
    return this.#parsing.next(data).value ?? undefined;
  }

  *#response(): Parsing<Http1Response> {
    this.#unread = yield;
    const { status, header } = yield* this.#finalHead();
    const encoding = fieldOf(header, "transfer-encoding").toLowerCase();
    const length = fieldOf(header, "content-length");
    if (encoding === "chunked") {
      yield* this.#chunkedBody();
    } else if (encoding === "" && /^\d+$/.test(length)) {
      yield* this.#bodyPart(Number(length));
    } else {
      throw malformed("length");
    }
    const isReusable = !/close/i.test(fieldOf(header, "connection")) && this.#unread.length === 0;
    // The copy keeps the rest of a pooled buffer from being sent to the application's thread.
    const body = new Uint8Array(this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks));
    return { status, header, body, isReusable };
  }

  /** Reads the status line and the headers, after any informational responses. */
  *#finalHead(): Parsing<Pick<Http1Response, "status" | "header">> {
    for (;;) {
      const lines = (yield* this.#textUntil(endOfHead)).split("\r\n");
      const status = /^HTTP\/1\.1 (\d{3})( |$)/.exec(lines.shift()!)?.[1];
      if (!status) {
        throw malformed("status line");
      }
      if (Number(status) >= 200) {
        return { status: Number(status), header: lines.map(parseField) };
      }
    }
  }

  *#chunkedBody(): Parsing<void> {
    for (;;) {
      const digits = /^([\da-f]+)[ \t]*(;|$)/i.exec(yield* this.#textUntil(endOfLine))?.[1];
      if (!digits) {
        throw malformed("chunk size");
      }
      const size = parseInt(digits, 16);
      if (size === 0) {
        break;
      }
      yield* this.#bodyPart(size);
      if ((yield* this.#textUntil(endOfLine)) !== "") {
        throw malformed("chunk");
      }
    }
    while ((yield* this.#textUntil(endOfLine)) !== "") {
      // Unary calls do not use trailers.
    }
  }

  *#bodyPart(bytes: number): Parsing<void> {
    this.#bodyBytes += bytes;
    if (this.#bodyBytes > this.#maxBodyBytes) {
      throw new ConnectError("the response is too large", Code.ResourceExhausted);
    }
    while (bytes > this.#unread.length) {
      bytes -= this.#unread.length;
      this.#chunks.push(this.#unread);
      this.#unread = yield;
    }
    const isAll = bytes === this.#unread.length;
    this.#chunks.push(isAll ? this.#unread : this.#unread.subarray(0, bytes));
    this.#unread = isAll ? noBytes : this.#unread.subarray(bytes);
  }

  /** Consumes a delimiter, and returns the text before it. */
  *#textUntil(delimiter: Buffer): Parsing<string> {
    for (;;) {
      const end = this.#unread.indexOf(delimiter);
      if (end >= 0) {
        const text = this.#unread.toString("latin1", 0, end);
        this.#unread = this.#unread.subarray(end + delimiter.length);
        return text;
      }
      if (this.#unread.length > maxTextBytes) {
        throw malformed("header");
      }
      this.#unread = Buffer.concat([this.#unread, yield]);
    }
  }
}

function parseField(line: string): [string, string] {
  const colon = line.indexOf(":");
  if (colon <= 0) {
    throw malformed("header");
  }
  return [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()];
}
