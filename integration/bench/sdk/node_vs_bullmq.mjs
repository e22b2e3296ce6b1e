// Compares how fast one Node.js worker drains a backlog of empty jobs from Carillon and from BullMQ. Both servers sync every write.
//
//   make build build-ts
//   npm install --prefix /tmp/bullmq bullmq ioredis
//   NODE_PATH=/tmp/bullmq/node_modules CARILLON_BINARY=./carillon node integration/bench/sdk/node_vs_bullmq.mjs [JOBS] [ROUNDS]
//
// redis-server must be on PATH. The data goes to TMPDIR, which should be on a real disk.
/* global AbortController, console, performance, process */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect, Kind, route, Worker } from "../../../typescript/dist/src/node.js";
import { serve } from "../../../typescript/dist/src/server-process.js";

const [jobs = 20_000, rounds = 1] = process.argv.slice(2, 4).map(Number);
const batches = Array.from({ length: jobs / 1000 }, () => Array.from({ length: 1000 }, (_, n) => ({ n })));

/** Each starts a server with a backlog, and passes `measure` a function that starts a worker and returns one that stops it. */
const systems = {
  async carillon(dir, concurrency, prefetch) {
    const server = await serve(process.env.CARILLON_BINARY ?? "carillon", dir, ["--listen", "127.0.0.1:0"]);
    const [client, kind, stop] = [connect(server.address), new Kind("empty"), new AbortController()];
    for (const batch of batches) {
      await client.jobs.batchCreateJobs({ items: batch.map((args) => ({ job: kind.job(args) })) });
    }
    await measure((handler) => {
      const ended = new Worker(client, { queues: ["default"], concurrency, prefetch }, route(kind.handle(handler))).run(stop.signal);
      return () => (stop.abort(), ended);
    });
  },
  async bullmq(dir, concurrency) {
    const bullmq = createRequire(import.meta.url)("bullmq");
    const listener = createServer().listen(0, "127.0.0.1");
    await once(listener, "listening");
    const connection = { host: "127.0.0.1", port: listener.address().port };
    await once(listener.close(), "close");
    const durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""];
    const redis = spawn("redis-server", ["--bind", connection.host, "--port", connection.port, "--dir", dir, ...durable]);
    process.on("exit", () => redis.kill("SIGKILL"));
    await new Promise((resolve) => redis.stdout.on("data", (text) => text.includes("Ready to accept") && resolve()));
    const queue = new bullmq.Queue("default", { connection });
    for (const batch of batches) {
      await queue.addBulk(batch.map((data) => ({ name: "empty", data })));
    }
    await measure((handler) => {
      const worker = new bullmq.Worker("default", handler, { connection, concurrency });
      return () => worker.close();
    });
  },
};

/** Prints the rate from the start of the first job until the last is reported, and the worker's CPU time per job. */
async function measure(start) {
  let [handled, began, cpu, stop] = [0];
  await new Promise((resolve) => {
    stop = start(async () => {
      began ??= performance.now();
      cpu ??= process.cpuUsage();
      if (++handled === batches.length * 1000) resolve();
    });
  });
  await stop();
  const { user, system } = process.cpuUsage(cpu);
  console.log(JSON.stringify({ rate: (1000 * handled) / (performance.now() - began), cpu: (user + system) / handled }));
}

/** Measures in a new process, so that neither library affects the other. */
function trial(system, concurrency, prefetch = 0) {
  const dir = mkdtempSync(join(tmpdir(), "carillon-bench-"));
  try {
    return JSON.parse(execFileSync(process.execPath, [process.argv[1], jobs, rounds, system, dir, concurrency, prefetch]));
  } finally {
    rmSync(dir, { recursive: true, maxRetries: 5 });
  }
}

const [system, dir, concurrency, prefetch] = process.argv.slice(4);
if (system) {
  await systems[system](dir, Number(concurrency), Number(prefetch));
  process.exit();
}
const variants = { BullMQ: ["bullmq"], Carillon: ["carillon"], "Carillon, prefetch 150": ["carillon", 150] };
for (const concurrency of [10, 100]) {
  const all = Array.from({ length: rounds }, () => Object.values(variants).map(([system, prefetch]) => trial(system, concurrency, prefetch)));
  const median = (i) => all.map((round) => round[i]).sort((a, b) => a.rate - b.rate)[rounds >> 1];
  Object.keys(variants).forEach((name, i) => {
    const { rate, cpu } = median(i);
    const ratio = (rate / median(0).rate).toFixed(2);
    console.log(`concurrency ${concurrency}, ${name}: ${rate.toFixed()} jobs/s, ratio ${ratio}, ${cpu.toFixed()} µs of worker CPU per job`);
  });
}
