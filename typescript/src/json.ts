/** The JSON encoding of typed arguments and results. */

const utf8 = new TextDecoder("utf-8", { fatal: true });
const encoder = new TextEncoder();

/** Deeper values take the general path, which detects cycles. */
const maxPlainDepth = 32;

/** Encodes a value if it consists only of what JSON preserves. That is the usual case, and needs none of the slower checks below. */
export function tryEncodePlain(value: unknown): Uint8Array | undefined {
  return isPreserved(value, maxPlainDepth) ? encoder.encode(JSON.stringify(value)) : undefined;
}

function isPreserved(value: unknown, depth: number): boolean {
  if (!isObject(value)) {
    return typeof value === "string" || typeof value === "boolean" || value === null || Number.isFinite(value);
  }
  if (depth === 0 || value.toJSON !== undefined) {
    return false;
  }
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      if (!isPreserved(value[i], depth - 1)) {
        return false;
      }
    }
    return true;
  }
  if (!isPlain(value)) {
    return false;
  }
  for (const key in value) {
    const inner = value[key];
    if (inner !== undefined && !isPreserved(inner, depth - 1)) {
      return false;
    }
  }
  return true;
}

/** Encodes a value, and undefined as no bytes. It throws for the values that `JSON.stringify` would silently empty. */
export function encodeJson(value: unknown): Uint8Array {
  if (value === undefined) {
    return new Uint8Array();
  }
  const text = JSON.stringify(value, (_, inner: unknown) => {
    if (typeof inner === "number" && !Number.isFinite(inner)) {
      throw new TypeError(`JSON cannot represent ${inner}`);
    }
    if (inner instanceof Map || inner instanceof Set || inner instanceof Promise) {
      throw new TypeError(`JSON cannot represent a ${inner.constructor.name}`);
    }
    return inner;
  });
  return encoder.encode(text);
}

/** Decodes a value, and no bytes as undefined. */
export function decodeJson(bytes: Uint8Array): unknown {
  return bytes.length === 0 ? undefined : JSON.parse(utf8.decode(bytes));
}

/** Encodes a value whose reader has no validator. Throws a TypeError that ends with `remedy` if it would arrive changed. */
export function encodePlainJson(value: unknown, path: string, remedy: string): Uint8Array {
  const bytes = encodeJson(value);
  refuseChange(findChange(value, decodeJson(bytes), path), remedy);
  return bytes;
}

/** Decodes a value that may come from another language. Throws a TypeError if a number would be rounded. */
export function decodeExactJson(bytes: Uint8Array): unknown {
  const value = decodeJson(bytes);
  refuseChange(findRounding(bytes), "send it as a string");
  return value;
}

/** Throws a TypeError if there is a change. */
export function refuseChange(change: string | undefined, remedy: string): void {
  if (change !== undefined) {
    throw new TypeError(`${change}; ${remedy}`);
  }
}

/**
 * Describes the first part of a value that JSON does not preserve, and that a validator has not restored in `arrived`. What a validator
 * does to plain data, such as adding defaults, is intended. `sent` must be a value that can be encoded.
 */
export function findChange(sent: unknown, arrived: unknown, path: string): string | undefined {
  const changed = () => `${path} is ${describe(sent)}, but arrives as ${describe(arrived)}`;
  if (typeof sent === "function" || typeof sent === "symbol" || typeof sent === "bigint") {
    return typeof arrived === typeof sent ? undefined : changed();
  }
  if (!isObject(sent) || arrived === undefined) {
    return undefined;
  }
  const hasOwnForm = typeof sent.toJSON === "function";
  if (hasOwnForm || !isPlain(sent)) {
    if (!isObject(arrived) || Object.getPrototypeOf(arrived) !== Object.getPrototypeOf(sent) || typeof arrived.toJSON !== typeof sent.toJSON) {
      return changed();
    }
    if (hasOwnForm) {
      return JSON.stringify(sent) === JSON.stringify(arrived) ? undefined : `${changed()} with another value`;
    }
  }
  if (isObject(arrived)) {
    for (const key of Array.isArray(sent) ? sent.keys() : Object.keys(sent)) {
      const isElement = typeof key === "number";
      if (isElement && sent[key] === undefined && arrived[key] === null) {
        return `${path}[${key}] is undefined, but arrives as null`;
      }
      const change = findChange(sent[key], arrived[key], isElement ? `${path}[${key}]` : `${path}.${key}`);
      if (change !== undefined) {
        return change;
      }
    }
  }
  return undefined;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

/** Also accepts the objects of another realm, such as a test runner's sandbox. */
export function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null;
}

function describe(value: unknown): string {
  if (!isObject(value)) {
    return value === undefined || value === null ? String(value) : `a ${typeof value}`;
  }
  if (!isPlain(value)) {
    return `an instance of ${value.constructor?.name || "a class"}`;
  }
  return typeof value.toJSON === "function" ? "an object with toJSON" : Array.isArray(value) ? "an array" : "a plain object";
}

/** Describes the first number in valid JSON that is too large for JavaScript, such as a 64-bit id from another language. */
export function findRounding(json: Uint8Array): string | undefined {
  const text = utf8.decode(json);
  if (!/\d{16}|\de\+?\d{3}/i.test(text)) {
    return undefined;
  }
  let isInString = false;
  for (const [token] of text.matchAll(/\\.|"|-?\d[\d.e+-]*/gi)) {
    if (token === '"') {
      isInString = !isInString;
    } else if (!isInString && (/^-?\d{16,}$/.test(token) ? String(Number(token)) !== token : !Number.isFinite(Number(token)))) {
      return `the number ${token.slice(0, 40)} arrives as ${Number(token)}`;
    }
  }
  return undefined;
}
