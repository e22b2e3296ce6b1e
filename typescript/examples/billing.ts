// billing.ts: runs a workflow that lists accounts, charges each one and reports.
import { connectFromEnv, Kind, route, Worker } from "@carillon-scheduler/client/node";

const list = new Kind<void, string[]>("list");
const charge = new Kind<string>("charge");
const report = new Kind<{ count: number }, string>("report");

const accounts = list.step();
const charges = charge.step({ forEach: accounts, parallelism: 20 });
const billing = new Kind<void, string>("billing", { queue: "billing", steps: [accounts, charges, report.step({ payloadFrom: charges })] });

const handler = route(
  list.handle(() => ["ada", "grace"]),
  charge.handle((account, execution) => console.log(`item ${execution.item} is ${account}`)),
  report.handle(({ count }) => `charged ${count} accounts`),
);
const carillon = connectFromEnv();
const stop = new AbortController();
const working = new Worker(carillon, { queues: ["billing"] }, handler).run(stop.signal);
const job = await billing.enqueue(carillon);
console.log(await job.result());
stop.abort();
await working;
carillon.close();
