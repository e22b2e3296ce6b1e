import assert from "node:assert/strict";
import { test } from "node:test";
import { create, isFieldSet, ScalarType, type DescField, type DescMessage, type Message } from "@bufbuild/protobuf";
import { Kind } from "@carillon-scheduler/client";
import { JobSpecSchema, StepSchema } from "@carillon-scheduler/client/v1";

/** A kind makes these from its argument. */
const payloadFields = ["payload", "payloadText", "payloadJson", "payloadRef", "contentType"];

function sample(field: DescField): unknown {
  const value = field.message ? create(field.message) : field.scalar === ScalarType.STRING ? "a" : field.scalar === ScalarType.BOOL || 1;
  return field.fieldKind === "map" ? { a: value } : field.fieldKind === "list" ? [value] : value;
}

function missing(schema: DescMessage, make: (options: object) => Message): string[] {
  return schema.fields
    .filter((field) => !payloadFields.includes(field.localName) && !isFieldSet(make({ [field.localName]: sample(field) }), field))
    .map(({ name }) => name);
}

test("every field of a job and of a step is an option", () => {
  assert.deepEqual(missing(JobSpecSchema, (options) => new Kind("a").job(undefined, options)), []);
  assert.deepEqual(missing(JobSpecSchema, (options) => new Kind("a", options).job()), []);
  assert.deepEqual(missing(StepSchema, (options) => new Kind("a").step(options)), []);
});
