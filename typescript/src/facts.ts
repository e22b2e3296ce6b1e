/** Reads the facts that the proto files declare about calls; see proto/carillon/v1/options.proto. */
import { getOption, isFieldSet, type DescField, type DescMessage, type DescMethod, type Message } from "@bufbuild/protobuf";
import { call, CallFacts_Retry } from "./gen/carillon/v1/options_pb.js";

/** A path of fields into a request. It is empty if the call does not declare it. */
type Path = DescField[];

interface Facts {
  isAlwaysSafe: boolean;
  retryKey: Path;
  retryIfSet: Path;
  retryUnlessSet: Path;
}

const cache = new WeakMap<DescMethod, Facts>();

const factsOf = (method: DescMethod) => cache.get(method) ?? cache.set(method, readFacts(method)).get(method)!;

function readFacts(method: DescMethod): Facts {
  const { retry, retryKey, retryIfSet, retryUnlessSet } = getOption(method, call);
  const resolve = (path: string) => resolvePath(method.input, path.split("."));
  const isAlwaysSafe = retry === CallFacts_Retry.SAFE;
  return { isAlwaysSafe, retryKey: resolve(retryKey), retryIfSet: resolve(retryIfSet), retryUnlessSet: resolve(retryUnlessSet) };
}

function resolvePath(schema: DescMessage | undefined, [name, ...rest]: string[]): Path {
  const field = schema?.fields.find((f) => f.name === name || f.jsonName === name);
  return field ? [field, ...resolvePath(field.message, rest)] : [];
}

/** Returns the items of a list, the value of any other field, or nothing if the field is unset. */
function valuesOf(message: unknown, field: DescField | undefined): unknown[] {
  if (!field || !message || !isFieldSet(message as Message, field)) {
    return [];
  }
  const fields = message as Record<string, unknown>;
  const value = field.oneof ? (fields[field.oneof.localName] as { value: unknown }).value : fields[field.localName];
  return Array.isArray(value) ? value : [value];
}

/** Reports whether the field at a path is set. In a list, every item must set it. */
function isSet(message: unknown, path: Path, depth = 0): boolean {
  const values = valuesOf(message, path[depth]);
  return values.length > 0 && (depth === path.length - 1 || values.every((value) => isSet(value, path, depth + 1)));
}

/** Returns a request that has a key if its call takes one. The caller's message is not changed. */
export function withRetryKey<M extends Message>(method: DescMethod, request: M, newKey: () => string): M {
  const field = factsOf(method).retryKey[0];
  return !field || valuesOf(request, field)[0] ? request : { ...request, [field.localName]: newKey() };
}

/** Reports whether sending a request twice has the same effect as sending it once. */
export function isSafeToRetry(method: DescMethod, request: Message): boolean {
  const { isAlwaysSafe, retryKey, retryIfSet, retryUnlessSet } = factsOf(method);
  const has = (path: Path) => isSet(request, path);
  return isAlwaysSafe || has(retryKey) || has(retryIfSet) || (retryUnlessSet.length > 0 && !has(retryUnlessSet));
}
