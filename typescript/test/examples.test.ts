// The examples as a user runs them, each a process of its own.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { eventually, startServer } from "./server.js";

const server = await startServer();

function run(example: string, ...args: string[]) {
  const child = spawn(process.execPath, [`dist/examples/${example}.js`, ...args], {
    env: { ...process.env, CARILLON_ADDR: server.address },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const process_ = { child, said: "", ended: once(child, "exit") };
  child.stdout.on("data", (chunk) => (process_.said += chunk));
  return process_;
}

test("a producer creates what a worker runs, and the worker ends by SIGTERM", async () => {
  const worker = run("worker");
  const producer = run("producer", "welcome-eve");
  assert.deepEqual(await producer.ended, [0, null]);
  assert.equal(producer.said, "welcome-eve: the same receipt: true\ndiffers in queue\n");
  await eventually(() => worker.said !== "", () => "the worker has run it");
  worker.child.kill("SIGTERM");
  assert.deepEqual(await worker.ended, [0, null]);
  assert.equal(worker.said, "welcome-eve attempt 1: wrote to ada@example.com\n");
});

test("the consumer reports a dead letter, and ends by SIGINT", async () => {
  const consumer = run("consumer");
  const worker = run("worker");
  const job = { id: "nobody", queue: "greetings", schedule: { delay: "0s" }, payload: btoa("{}") };
  const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(job) };
  assert.equal((await fetch(`http://${server.address}/v1/jobs`, request)).status, 200);
  await eventually(() => consumer.said !== "", () => "the consumer has reported it");
  worker.child.kill("SIGTERM");
  consumer.child.kill("SIGINT");
  assert.deepEqual(await consumer.ended, [0, null]);
  assert.equal(consumer.said, "nobody in greetings: failed\n");
  await worker.ended;
});

test("the documentation shows the examples as they are", async () => {
  const page = await readFile("../docs/guides/typescript-client.md", "utf8");
  for (const example of ["worker", "producer", "consumer"]) {
    assert.ok(page.includes(await readFile(`examples/${example}.ts`, "utf8")), `docs/guides/typescript-client.md has examples/${example}.ts`);
  }
});
