// Stores many jobs in a new server and prints how long each page of the console takes. Run it with Node.js after `make build`.
// The argument is the number of jobs: 70 % are due over the next two weeks, 10 % recur daily, 15 % are ready and 5 % are dead letters.
import { startServer } from "./server.js";

const total = Number(process.argv[2] ?? 1_000_000);
const BATCH = 1000;
const LOADS = 7;
const server = await startServer({ args: ["--shards", "16"] });

async function store(share, spec) {
  let next = 0;
  const submit = async () => {
    while (next < total * share) {
      const items = Array.from({ length: BATCH }, () => ({ job: { payload: "e30=", labels: { team: `t${next % 50}` }, ...spec(next++) } }));
      const { results } = await server.call("JobService/BatchCreateJobs", { items });
      const failed = results.find((result) => result.error);
      if (failed) throw new Error(failed.error.message);
    }
  };
  await Promise.all([submit(), submit(), submit()]);
}

async function failAll(queue, count) {
  for (let done = 0; done < count; ) {
    const { leases = [] } = await server.call("WorkerService/Claim", { worker: "w", queues: [queue], maxExecutions: 500, wait: "5s" });
    const items = leases.map(({ executionId, leaseToken }, i) => ({
      executionId,
      leaseToken,
      failed: { error: `order ${done + i}: ${i % 3 ? "timeout" : "refused"}` },
    }));
    if (items.length > 0) await server.call("WorkerService/Complete", { worker: "w", items });
    done += items.length;
  }
}

async function time(page) {
  const start = performance.now();
  const response = await fetch(`${server.url}/console/${page}`, { headers: { Authorization: `Bearer ${server.adminToken}` } });
  if (!response.ok || (await response.text()).includes('role="alert"')) throw new Error(`${page} shows an error (${response.status})`);
  return Math.round(performance.now() - start);
}

try {
  await store(0.05, (i) => ({ id: `dead-${i}`, queue: "hooks", retry: { maxAttempts: 1 } }));
  await failAll("hooks", total * 0.05);
  await store(0.15, (i) => ({ id: `ready-${i}`, queue: "mail" }));
  await store(0.7, (i) => ({ id: `later-${i}`, queue: `q${i % 20}`, schedule: { delay: `${3600 + ((i * 7919) % 1_200_000)}s` } }));
  await store(0.1, (i) => ({ id: `daily-${i}`, queue: "mail", schedule: { cron: { lines: [`${i % 4 ? i % 60 : 0} ${i % 24} * * *`] } } }));
  const [{ id }] = (await server.call("ExecutionService/ListExecutions", { jobId: "dead-1" })).executions;

  console.log(`${"PAGE".padEnd(44)} FIRST  MEDIAN  SLOWEST (ms, ${LOADS} loads)`);
  for (const page of [
    "", "jobs", "jobs?label=team=none", "jobs?state=paused", "executions", "executions?state=ready", "executions?state=dead",
    "executions?state=failures", "executions?label=team=none", "search?q=later-5", "search?q=nothing", "job?id=daily-1", "job?id=ready-1",
    `execution?id=${encodeURIComponent(id)}`, "job-edit?id=daily-1", "upcoming?horizon=6h", "upcoming?horizon=7d", "dead-letters", "queues",
    "queue?name=mail", "workers", "pause-rules", "tenants", "tenant?name=default", "cluster", "tokens", "audit",
  ]) {
    const times = [];
    while (times.length < LOADS) times.push(await time(page));
    const sorted = times.toSorted((a, b) => a - b);
    console.log((page || "overview").slice(0, 42).padEnd(42), ...[times[0], sorted[LOADS >> 1], sorted.at(-1)].map((ms) => String(ms).padStart(7)));
  }
} finally {
  await server.stop();
}
