// isolated.ts: runs the handlers of tasks.ts in up to four child processes.
import { connectFromEnv, isolate, work } from "@carillon-scheduler/client/node";

const handler = isolate(new URL("./tasks.js", import.meta.url), { maxMemoryBytes: 500e6 });
await work(connectFromEnv(), { queues: ["mail"], concurrency: 4 }, handler);
