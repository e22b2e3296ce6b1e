/** Reads the facts that the proto files declare about calls and their fields; see proto/carillon/v1/options.proto. */
import { getOption, isFieldSet, type DescField, type DescMessage, type DescMethod, type Message } from "@bufbuild/protobuf";
import type { FieldMask } from "@bufbuild/protobuf/wkt";
import { call, CallFacts_Retry, since, value_since, type Since } from "./gen/carillon/v1/options_pb.js";

/** Caches a function of a descriptor, because getOption decodes the option each time. */
function cached<K extends object, V>(compute: (key: K) => V): (key: K) => V {
  const cache = new WeakMap<K, V>();
  return (key) => cache.get(key) ?? cache.set(key, compute(key)).get(key)!;
}

const factsOf = cached((method: DescMethod) => getOption(method, call));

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

/** Says that a request needs a server of at least some API revision. */
export interface Need {
  revision: number;
  /** What an older server would ignore, such as `items[2].job.unique_key`. */
  field: string;
}

/** A field that was added after the first revision, or that can hold something that was. */
interface Addition {
  field: DescField;
  revision: number;
  onlyWith: DescField | undefined;
  values: { number: number; name: string; revision: number }[];
  nested: Addition[];
}

const required = ({ revision, hint }: Since) => (hint ? 0 : revision);

const additionsOf: (schema: DescMessage) => Addition[] = cached((schema: DescMessage) =>
  schema.fields
    .map((field) => {
      const option = getOption(field, since);
      const values = field.enum?.values.map((v) => ({ number: v.number, name: v.name, revision: required(getOption(v, value_since)) }));
      return {
        field,
        revision: required(option),
        onlyWith: fieldNamed(schema, option.onlyWith),
        values: values?.filter((v) => v.revision > 0) ?? [],
        nested: field.message && !option.hint ? additionsOf(field.message) : [],
      };
    })
    .filter((a) => a.revision > 0 || a.values.length > 0 || a.nested.length > 0),
);

/** Returns the first of the newest parts of a request, leaving out hints. Its revision is 1 if every server understands the request. */
export function needOf(method: DescMethod, request: Message): Need {
  let need: Need = { revision: 1, field: "" };
  const note = (revision: number, field: string) => {
    need = revision > need.revision ? { revision, field } : need;
  };
  const search = (additions: Addition[], message: unknown, prefix: string) => {
    for (const { field, revision, onlyWith, values, nested } of additions) {
      valuesOf(message, field).forEach((value, i) => {
        // A server without a feature already has it turned off.
        if (value === false || (onlyWith && valuesOf(message, onlyWith).length === 0)) {
          return;
        }
        note(revision, prefix + field.name);
        const path = prefix + field.name + (field.fieldKind === "list" ? `[${i}]` : "");
        values.filter((v) => v.number === value).forEach((v) => note(v.revision, `${path} = ${v.name}`));
        search(nested, value, `${path}.`);
      });
    }
  };
  search(additionsOf(method.input), request, "");
  // A mask can name a field that is unset, to clear it. Its paths start in the patch, the only message with additions.
  for (const path of (request as { updateMask?: FieldMask }).updateMask?.paths ?? []) {
    let within = additionsOf(method.input).flatMap((patch) => patch.nested);
    for (const name of path.trim().split(".")) {
      const found = within.find(({ field }) => field.name === name || field.jsonName === name);
      note(found?.revision ?? 0, `${path} in update_mask`);
      within = found?.nested ?? [];
    }
  }
  return need;
}
