import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { durationFromMs, isolate } from "@carillon-scheduler/client/node";
import { locationOf, typeOf } from "../src/origin.js";
import failing from "./failing.js";
import { Queue } from "./queue.js";
import { startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const url = new URL("./failing.js", import.meta.url);
const lines = readFileSync(url, "utf8").split("\n");

/** Returns the location of the line whose comment names a handler, if there is one. */
function markedLine(name: string): string {
  const index = lines.findIndex((line) => new RegExp(`, // ${name}$|; // .*\\b${name}\\b`).test(line));
  return index < 0 ? "" : `dist/test/failing.js:${index + 1}`;
}

const types = {
  subclass: "PaymentDeclined",
  wrapped: "PaymentDeclined",
  inRuntime: "Error",
  inDependency: "Error",
  inLibrary: "RangeError",
  quoting: "Error",
  any: "AggregateError",
  text: "string",
  timeout: "TimedOut",
};

for (const mode of [undefined, "process", "thread"] as const) {
  test(`a failure has its type and the line of the application, in ${mode ? `a ${mode}` : "the worker"}`, async (t) => {
    const q = new Queue(t, server);
    void q.work(mode ? isolate(url, { mode, killAfterMs: 120_000 }) : failing);
    for (const [name, type] of Object.entries({ ...types, ...(mode && { uncaught: "SyntaxError", exit: "Crash" }) })) {
      const id = await q.add(name, name === "timeout" ? { attemptTimeout: durationFromMs(1000) } : {});
      const { errorType, errorLocation } = (await q.reaches(id, "DEAD")).attempts.at(-1)!;
      assert.deepEqual([name, errorType, errorLocation], [name, type, markedLine(name)]);
    }
  });
}

test("a location is read from the stack traces of every platform", () => {
  const cases = {
    [`    at async run (file://${process.cwd()}/my%20app/caf%C3%A9.js:3:7)`]: "my app/café.js:3",
    "    at Object.run (C:\\Program Files (x86)\\app\\a.js:4:1)": "C:/Program Files (x86)/app/a.js:4",
    "run@https://app.example/@scope/a.js:5:2": "https://app.example/@scope/a.js:5",
    "    at f (/srv/node_modules/pg/a.js:1:1)\n    at /srv/b.js:6:1": "/srv/b.js:6",
    "    at f (node:net:1:1)\n    at f (/srv/node_modules/pg/a.js:7:1)": "/srv/node_modules/pg/a.js:7",
    "    at f (/srv/node_modules/@carillon-scheduler/client/dist/src/a.js:1:1)": "",
    [`    at /${"d/".repeat(400)}a.js:8:1`]: `${"d/".repeat(253)}a.js:8`,
  };
  Object.entries(cases).forEach(([trace, location]) => assert.equal(locationOf([trace]), location));
});

test("a type is text that the server accepts, whatever was thrown", () => {
  const named = (name: unknown) => Object.assign(new Error(), { name });
  const names = ["a\0\ud800", 7, "x".repeat(513)];
  const thrown: unknown[] = [...names.map(named), { name: "Ada" }, Object.create(null), null, new DOMException("", "AbortError")];
  assert.deepEqual(thrown.map(typeOf), ["a\uFFFD\uFFFD", "Error", "x".repeat(512), "Object", "Object", "null", "AbortError"]);
});
