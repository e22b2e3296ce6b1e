// The TypeScript SDK's program.
/* global process */
import { equal } from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { connectFromEnv, cron, Kind, route, syncSchedules, work } from "@carillon-scheduler/client/node";
import { each, operation, payload, serve, size, small } from "./protocol.mjs";

const names = ["empty", "echo", "sleep", "log", "steps", "signals", "items", "item"];
const [empty, echo, sleep, log, steps, signals, items, item] = names.map((name) => new Kind(name));
const first = items.step();
const fanOut = new Kind("fan-out", { steps: [first, item.step({ forEach: first })] });
const carillon = connectFromEnv();

/** Returns a handler that makes a durable call `n` times, each with its own name. */
const repeating = (call) => async (args, execution) => {
  for (let i = 0; i < args.n; i++) await call(execution, String(i));
  return args.n;
};

const handler = route(
  empty.handle(() => {}),
  item.handle(() => {}),
  items.handle(({ n }) => n),
  echo.handle(({ text }) => text),
  sleep.handle(({ seconds }) => setTimeout(1000 * seconds)),
  log.handle(repeating((execution) => execution.log.info("a line"))),
  steps.handle(repeating((execution, name) => execution.run(name, () => 1))),
  signals.handle(repeating((execution, name) => execution.wait(name, { timeoutMs: 60_000 }))),
);

let version = 0;
async function declare(set) {
  const jobs = each((i) => [`${set}-${i}`, empty.job(small, { schedule: cron(`${i % 60} ${i % 24} 1 1 *`) })]);
  equal(await syncSchedules(carillon, set, Object.fromEntries(jobs), { version: ++version }), true);
}

async function openOutbox() {
  const [{ default: Database }, { sqlite }] = await Promise.all([import("libsql"), import("@carillon-scheduler/client/sql")]);
  const db = new Database(process.env.OUTBOX);
  return db.transaction(() => each(() => sqlite.enqueue(db, empty.job(small))));
}

if (operation === "work") {
  await work(carillon, { queues: ["default"], concurrency: size, captureLogs: process.argv.includes("--capture-logs") }, handler);
} else {
  await serve({
    enqueue: () => empty.enqueue(carillon, payload),
    "enqueue-concurrent": () => Promise.all(each(() => empty.enqueue(carillon, small))),
    "enqueue-many"() {
      if (!empty.enqueueMany) throw new Error("this version of the SDK has no enqueueMany");
      return empty.enqueueMany(carillon, Array(size).fill({ args: small }));
    },
    outbox: operation === "outbox" && (await openOutbox()),
    result: async () => equal(await echo.enqueueAndWait(carillon, payload), payload.text),
    steps: async () => equal(await steps.enqueueAndWait(carillon, { n: size }), size),
    logs: async () => equal(await log.enqueueAndWait(carillon, { n: size }), size),
    async signals() {
      const job = await signals.enqueue(carillon, { n: size });
      for (let i = 0; i < size; i++) await carillon.signalJob(job.id, String(i), true);
      equal(await job.result(), size);
    },
    workflow: async () => equal((await fanOut.enqueueAndWait(carillon, { n: size })).count, size),
    "schedules-new": () => declare(`set${version}`),
    "schedules-unchanged": () => declare("set"),
    async list() {
      let [listed, pageToken] = [0, ""];
      do {
        const page = await carillon.jobs.listJobs({ recurring: true, pageToken });
        [listed, pageToken] = [listed + page.jobs.length, page.nextPageToken];
      } while (pageToken);
      equal(listed, size);
    },
  });
}
