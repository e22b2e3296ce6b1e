// Prints how long the first page of each list takes with 100,000 and with a million finished executions. Run it with Node.js after `make build`.
// One job in a hundred is for the handler "rare" and becomes a dead letter. There are also 100 recurring jobs.
import { startServer } from "./server.js";

const BATCH = 1000;
const LOADS = 9;
const server = await startServer({ args: [] });
let finished = 0;

async function complete(leases) {
  const items = leases.map(({ executionId, leaseToken, headers }) => ({
    executionId,
    leaseToken,
    ...(headers.handler === "rare" ? { failed: { error: "refused", nonRetryable: true } } : { succeeded: {} }),
  }));
  const { results } = await server.call("WorkerService/Complete", { worker: "w", items });
  const refused = results.find((result) => result.error);
  if (refused) throw new Error(`a completion was refused: ${refused.error.message}`);
}

async function finishJobs(total) {
  const runBatches = async () => {
    while (finished < total) {
      finished += BATCH;
      const items = Array.from({ length: BATCH }, (_, i) => ({ job: { headers: { handler: i % 100 ? "common" : "rare" } } }));
      await server.call("JobService/BatchCreateJobs", { items });
      for (let left = BATCH; left > 0; ) {
        const { leases = [] } = await server.call("WorkerService/Claim", { worker: "w", queues: ["default"], maxExecutions: left, wait: "5s" });
        if (leases.length > 0) await complete(leases);
        left -= leases.length;
      }
    }
  };
  await Promise.all([runBatches(), runBatches()]);
}

// firstPage follows page tokens until it has 50 items or the list ends, because a single call may return none.
async function firstPage(method, request) {
  const start = performance.now();
  let count = 0;
  let pageToken = "";
  do {
    const page = await server.call(method, { ...request, pageSize: 50 - count, pageToken });
    count += (page.executions ?? page.jobs ?? []).length;
    pageToken = page.nextPageToken ?? "";
  } while (count < 50 && pageToken !== "");
  if (count < 50) throw new Error(`${method} ${JSON.stringify(request)} has only ${count} items`);
  return performance.now() - start;
}

const lists = [
  ["ExecutionService/ListExecutions", {}],
  ["ExecutionService/ListExecutions", { newestFirst: true }],
  ["ExecutionService/ListExecutions", { newestFirst: true, state: "EXECUTION_STATE_DEAD" }],
  ["ExecutionService/ListExecutions", { newestFirst: true, handler: "rare" }],
  ["JobService/ListJobs", { newestFirst: true, withLastRun: true }],
  ["JobService/ListJobs", { recurring: true, withLastRun: true }],
];

try {
  const recurring = Array.from({ length: 100 }, (_, i) => ({ job: { id: `report-${i}`, queue: "reports", schedule: { every: { interval: "86400s" } } } }));
  await server.call("JobService/BatchCreateJobs", { items: recurring });
  for (const total of [100_000, 1_000_000]) {
    await finishJobs(total);
    for (const [method, request] of lists) {
      const times = [];
      for (let i = 0; i < LOADS; i++) times.push(await firstPage(method, request));
      times.sort((a, b) => a - b);
      console.log(total, method, JSON.stringify(request), `${times[Math.floor(LOADS / 2)].toFixed(1)} ms`);
    }
  }
} finally {
  await server.stop();
}
