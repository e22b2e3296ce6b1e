import assert from "node:assert/strict";
import { test } from "node:test";
import { create, isFieldSet, ScalarType, type DescField, type DescMessage, type Message } from "@bufbuild/protobuf";
import { Kind, syncSchedules } from "@carillon-scheduler/client";
import { postgresql } from "@carillon-scheduler/client/sql";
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
  assert.deepEqual(
    missing(JobSpecSchema, (options) => new Kind("a").job(undefined, options)),
    [],
  );
  assert.deepEqual(
    missing(JobSpecSchema, (options) => new Kind("a", options).job()),
    [],
  );
  assert.deepEqual(
    missing(StepSchema, (options) => new Kind("a").step(options)),
    [],
  );
});

test("an option that would be ignored is refused", () => {
  const cases: [object, RegExp][] = [
    [{ delay: 60_000 }, /unknown option delay; .*schedule/],
    [{ retry: { attempts: 1 } }, /unknown option retry.attempts; .*maxAttempts/],
    [{ schedule: { cron: "0 3 * * *" } }, /unknown option schedule.cron/],
    [{ schedule: new Date() }, /schedule: want a schedule.*is a Date/],
    [{ steps: [{ needs: "a" }] }, /unknown option steps.needs/],
  ];
  for (const [options, message] of cases) {
    assert.throws(() => new Kind("a").job(undefined, options), message);
    assert.throws(() => new Kind("a", { ...options, strict: false }).job(), message);
  }
  assert.throws(() => new Kind("a").step({ attempts: 1 } as object), /unknown option attempts/);
});

test("an option of the wrong type is refused by name", async () => {
  const cases: [object, RegExp][] = [
    [{ attemptTimeout: 5000 }, /attemptTimeout: want a duration from durationFromMs, is a number/],
    [{ retry: { firstDelay: 1000 } }, /retry.firstDelay: want a duration/],
    [{ retry: 3 }, /retry: want an object/],
    [{ schedule: "0 3 * * *" }, /schedule: want .*cron, is a string/],
  ];
  const unused = undefined as never;
  for (const [options, message] of cases) {
    assert.throws(() => new Kind("a").job(undefined, options), message);
    await assert.rejects(postgresql.enqueue(unused, options), message);
    await assert.rejects(syncSchedules(unused, "set", { a: options }, { version: 1 }), message);
  }
  await assert.rejects(syncSchedules(unused, "set", {}, unused), /needs a name, and a version/);
});
