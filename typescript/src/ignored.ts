/** Finds the properties of a payload that a validator drops, such as one that only a newer version of its schema has. */
import { isObject, isPlain } from "./json.js";

type Property = { owner: Record<string, unknown>; key: string; path: string };

/**
 * Describes the first property of `json` that is missing from `parsed`, and that `parse` never reads. One that it reads may have been
 * renamed or converted. To tell which, it modifies `json` and parses it again.
 */
export function findIgnored(json: unknown, parsed: unknown, parse: (value: unknown) => unknown): string | undefined {
  try {
    const unread = new Set(missing(json, parsed, "args"));
    if (unread.size === 0) {
      return undefined;
    }
    for (const property of unread) {
      let value = property.owner[property.key];
      Object.defineProperty(property.owner, property.key, { get: () => (unread.delete(property), value), set: (next: unknown) => (value = next) });
    }
    // This also reads the objects that the validator has only moved.
    JSON.stringify(parse(json), (_, value: unknown) => (typeof value === "bigint" ? null : value));
    const [first] = unread;
    return first && `${first.path.slice(0, 200)} is ignored by parse`;
  } catch {
    return undefined; // A value that cannot be inspected, such as a cycle, must not fail its job.
  }
}

function* missing(json: unknown, parsed: unknown, path: string): Generator<Property> {
  if (!isObject(json) || !isObject(parsed) || !isPlain(parsed)) {
    return;
  }
  const isArray = Array.isArray(json);
  for (const key of Object.keys(json)) {
    if (Object.hasOwn(parsed, key)) {
      yield* missing(json[key], parsed[key], isArray ? `${path}[${key}]` : `${path}.${key}`);
    } else if (!isArray) {
      yield { owner: json, key, path: `${path}.${key}` };
    }
  }
}
