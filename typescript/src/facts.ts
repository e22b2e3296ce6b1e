/** Reads the facts that the proto files declare about calls; see proto/carillon/v1/options.proto. */
import { getOption, isFieldSet, type DescField, type DescMessage, type DescMethod, type Message } from "@bufbuild/protobuf";
import { call, CallFacts_Retry, type CallFacts } from "./gen/carillon/v1/options_pb.js";

/** getOption decodes the option each time. */
const cache = new WeakMap<DescMethod, CallFacts>();

const factsOf = (method: DescMethod) => cache.get(method) ?? cache.set(method, getOption(method, call)).get(method)!;

const fieldNamed = (schema: DescMessage | undefined, name: string) => schema?.fields.find((f) => f.name === name || f.jsonName === name);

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
function isSet(schema: DescMessage | undefined, message: unknown, [name = "", ...rest]: string[]): boolean {
  const field = fieldNamed(schema, name);
  const values = valuesOf(message, field);
  return values.length > 0 && (rest.length === 0 || values.every((value) => isSet(field?.message, value, rest)));
}

/** Returns a request that has a key if its call takes one. The caller's message is not changed. */
export function withRetryKey<M extends Message>(method: DescMethod, request: M, newKey: () => string): M {
  const field = fieldNamed(method.input, factsOf(method).retryKey);
  return !field || valuesOf(request, field)[0] ? request : { ...request, [field.localName]: newKey() };
}

/** Reports whether sending a request twice has the same effect as sending it once. */
export function isSafeToRetry(method: DescMethod, request: Message): boolean {
  const { retry, retryKey, retryIfSet, retryUnlessSet } = factsOf(method);
  const has = (path: string) => isSet(method.input, request, path.split("."));
  return retry === CallFacts_Retry.SAFE || has(retryKey) || has(retryIfSet) || (retryUnlessSet !== "" && !has(retryUnlessSet));
}
