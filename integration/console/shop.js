// A shop whose last deploy made one task slow and another fail, for the tests of tasks and for screenshots.
import { startServer } from "./server.js";

const STOCK_ERROR = { errorType: "KeyError", errorLocation: "shop/orders/tasks.py:48" };
const SMTP_ERROR = { errorType: "SMTPServerDisconnected", errorLocation: "shop/mail/backend.py:112" };

/**
 * Each task runs about `perMinute` times a minute. Given the number of a run and whether the deploy has happened, `ms` returns its run
 * time and `failure` its failure, if any.
 */
const TASKS = [
  {
    name: "mail.send_receipt",
    queue: "mail",
    perMinute: 6,
    ms: (n) => 150 + 50 * (n % 3),
    failure: (n) => n % 41 === 7 && { error: "SMTPServerDisconnected: connection unexpectedly closed", ...SMTP_ERROR },
  },
  { name: "invoices.render_pdf", queue: "billing", perMinute: 3, ms: (n, isDeployed) => (isDeployed ? 4000 : 400) + 50 * (n % 3) },
  {
    name: "orders.reserve_stock",
    queue: "orders",
    perMinute: 4,
    ms: () => 50,
    failure: (n, isDeployed) => isDeployed && n % 3 > 0 && { error: "KeyError: 'warehouse_id'", nonRetryable: n % 3 === 1, ...STOCK_ERROR },
  },
  { name: "search.index_product", queue: "default", perMinute: 2, ms: (n) => 200 + 200 * (n % 2) },
];

/** Starts a server with a virtual clock. `options` are those of startServer. */
export async function startShop(options = {}) {
  const server = await startServer({ ...options, args: ["--virtual-clock", "2030-03-12T13:00:00Z"] });
  const call = server.call;
  let now = Date.parse("2030-03-12T13:00:00Z");
  const runs = new Map(TASKS.map((task) => [task, 0]));

  async function advanceTo(time) {
    now = time;
    while (!(await call("ClusterService/AdvanceClock", { to: new Date(now).toISOString() })).done);
  }

  /** Claims at least `wanted` executions. */
  async function claim(wanted) {
    const leases = [];
    const request = { worker: "shop-1", queues: TASKS.map((task) => task.queue), maxExecutions: 100, lease: "300s" };
    while (leases.length < wanted) leases.push(...((await call("WorkerService/Claim", request)).leases ?? []));
    return leases;
  }

  async function runMinute(isDeployed) {
    const start = now;
    const wave = 1 + 0.4 * Math.sin(start / 240_000);
    const jobs = TASKS.flatMap(({ name, queue, perMinute }) =>
      Array.from({ length: Math.round(perMinute * wave) }, () => ({ queue, headers: { handler: name }, retry: { firstDelay: "3600s" } })),
    );
    await call("JobService/BatchCreateJobs", { items: jobs.map((job) => ({ job })) });
    await advanceTo(start + Math.round(50 * wave));
    const claimed = now;
    const byEnd = new Map();
    for (const { executionId, leaseToken, headers } of await claim(jobs.length)) {
      const task = TASKS.find(({ name }) => name === headers.handler);
      const n = runs.get(task) + 1;
      runs.set(task, n);
      const failed = task.failure?.(n, isDeployed);
      const end = claimed + task.ms(n, isDeployed);
      byEnd.set(end, [...(byEnd.get(end) ?? []), { executionId, leaseToken, ...(failed ? { failed } : { succeeded: {} }) }]);
    }
    for (const [end, items] of [...byEnd].sort(([a], [b]) => a - b)) {
      await advanceTo(end);
      await call("WorkerService/Complete", { worker: "shop-1", items });
    }
    await advanceTo(start + 60_000);
  }

  return {
    ...server,
    /** Runs the tasks for some minutes, before or after the deploy. */
    async run(minutes, { isDeployed }) {
      for (let i = 0; i < minutes; i++) await runMinute(isDeployed);
    },
  };
}
