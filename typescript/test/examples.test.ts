// The guide's examples. sql.test.ts runs the one that needs a database.
import assert from "node:assert/strict";
import { readdir, readFile } from "node:fs/promises";
import { test } from "node:test";
import { runExample } from "./examples.js";
import { eventually, startServer } from "./server.js";

const server = await startServer();
const run = (name: string) => runExample(name, { CARILLON_ADDR: server.address });

test("a producer gets the result of a worker, which ends by SIGTERM", async (t) => {
  const worker = run("worker");
  t.after(() => worker.child.kill());
  const producer = run("producer");
  assert.deepEqual([await producer.ended, producer.output], [[0, null], "sent to ada@example.com\n"]);
  worker.child.kill("SIGTERM");
  assert.deepEqual(await worker.ended, [0, null]);
  assert.match(worker.output, /^send-mail took \d+ ms\n$/);
});

test("the newsletter creates its jobs", async () => {
  const producer = run("newsletter");
  assert.deepEqual([await producer.ended, producer.output], [[0, null], "created 2 jobs\n"]);
});

test("a worker with child processes runs the job too", async (t) => {
  const worker = run("isolated");
  t.after(() => worker.child.kill());
  assert.deepEqual(await run("producer").ended, [0, null]);
  worker.child.kill("SIGTERM");
  assert.deepEqual(await worker.ended, [0, null]);
});

test("the consumer reports a dead letter, and ends by SIGINT", async () => {
  const consumer = run("consumer");
  const worker = run("worker");
  await server.client.jobs.createJob({ job: { id: "nobody", queue: "mail", headers: { handler: "send-mail" }, payloadJson: "{}" } });
  await eventually(() => consumer.output !== "", () => "the consumer has reported it");
  worker.child.kill("SIGTERM");
  consumer.child.kill("SIGINT");
  assert.deepEqual(await consumer.ended, [0, null]);
  assert.equal(consumer.output, "nobody in mail: failed\n");
  await worker.ended;
});

test("the workflow runs all its steps", async () => {
  const billing = run("billing");
  assert.deepEqual(await billing.ended, [0, null]);
  assert.deepEqual(billing.output.trim().split("\n").sort(), ["charged 2 accounts", "item 0 is ada", "item 1 is grace"]);
});

test("the example of a test passes", async () => {
  const example = runExample("mail.test", { NODE_TEST_CONTEXT: undefined });
  assert.deepEqual(await example.ended, [0, null], example.output);
  assert.match(example.output, /pass 1\n/);
});

test("the guide shows the examples as they are, and the README shows lines of them", async () => {
  const pages = (await readdir("../docs/guides")).filter((name) => name.startsWith("typescript-"));
  const guide = (await Promise.all(pages.map((name) => readFile(`../docs/guides/${name}`, "utf8")))).join();
  const lines = new Set<string>();
  for (const name of await readdir("examples")) {
    const example = await readFile(`examples/${name}`, "utf8");
    assert.ok(guide.includes(example), `a guide has examples/${name}`);
    example.split("\n").forEach((line) => lines.add(line));
  }
  const [, code = "no example"] = /```ts\n(.*?)```/s.exec(await readFile("README.md", "utf8")) ?? [];
  assert.deepEqual(code.split("\n").filter((line) => !lines.has(line) && !line.startsWith("//")), []);
});
