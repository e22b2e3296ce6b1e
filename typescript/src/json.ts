/** The JSON encoding of typed arguments and results. */
import { NonRetryable } from "./execution.js";
import { errorText } from "./outcome.js";

/** Encodes a value, and undefined as no bytes. It throws for the values that `JSON.stringify` would silently empty. */
export function encodeJson(value: unknown): Uint8Array {
  const text = JSON.stringify(value, (_, inner: unknown) => {
    if (typeof inner === "number" && !Number.isFinite(inner)) {
      throw new TypeError(`JSON cannot represent ${inner}`);
    }
    if (inner instanceof Map || inner instanceof Set || inner instanceof Promise) {
      throw new TypeError(`JSON cannot represent a ${inner.constructor.name}`);
    }
    return inner;
  });
  return new TextEncoder().encode(text);
}

/** Decodes a value, and no bytes as undefined. */
export function decodeJson(bytes: Uint8Array): unknown {
  return bytes.length === 0 ? undefined : JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
}

/** Encodes a handler's result. Another attempt would fail in the same way, so a failure is final. */
export function encodeResult(result: unknown): Uint8Array {
  try {
    return encodeJson(result);
  } catch (cause) {
    throw new NonRetryable(`cannot encode the result: ${errorText(cause)}`, { cause });
  }
}
