// A program that both imports and requires the package may get two copies of it.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import * as imported from "@carillon-scheduler/client/node";
import { startVirtualServer } from "./server.js";

const required = createRequire(import.meta.url)("../cjs/node.js") as typeof imported;

test("instanceof recognizes the errors of the other copy", () => {
  const types = Object.entries(imported).filter(([, type]) => (type as { prototype?: unknown }).prototype instanceof Error);
  assert.ok(types.length > 10);
  for (const [name, type] of types) {
    const other = Reflect.get(required, name) as ErrorConstructor;
    assert.notEqual(other, type);
    assert.ok(Object.create(other.prototype) instanceof (type as ErrorConstructor), name);
    assert.ok(!(new Error() instanceof other), name);
  }
});

test("schedules are synced with a client of the other copy", async () => {
  const { client } = await startVirtualServer();
  assert.equal(await required.syncSchedules(client, "copies", { tick: { schedule: required.every(60_000) } }, { version: 1 }), true);
});
