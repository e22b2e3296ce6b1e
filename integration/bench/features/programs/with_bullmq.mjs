// BullMQ's program.
/* global process */
import { equal } from "node:assert/strict";
import { Queue, QueueEvents, Worker } from "bullmq";
import { each, operation, payload, serve, size, small } from "./protocol.mjs";

const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };

if (operation === "work") {
  new Worker("default", async (job) => (job.name === "echo" ? job.data.text : undefined), { connection, concurrency: size });
} else {
  const queue = new Queue("default", { connection });
  const events = operation === "result" && new QueueEvents("default", { connection });
  await serve({
    enqueue: () => queue.add("empty", payload),
    "enqueue-concurrent": () => Promise.all(each(() => queue.add("empty", small))),
    "enqueue-many": () => queue.addBulk(each(() => ({ name: "empty", data: small }))),
    async result() {
      const job = await queue.add("echo", payload);
      equal(await job.waitUntilFinished(events), payload.text);
    },
  });
}
