import assert from "node:assert/strict";
import { test } from "node:test";
import { route } from "@carillon-scheduler/client";
import { startServer } from "@carillon-scheduler/client/testing";
import { sendMail } from "./mail.js";

test("a mail outlasts an hour's outage", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  let isDown = true;
  server.work({ queues: ["mail"] }, route(sendMail.handle(() => (isDown ? Promise.reject(new Error("down")) : "sent"))));

  const job = await sendMail.enqueue(server.client, { to: "ada@example.com" });
  await server.advance(60 * 60_000);
  isDown = false;
  await server.advance(15 * 60_000);
  assert.equal(await job.result(), "sent");
});
