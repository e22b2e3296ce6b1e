// Runs the shop's jobs in child processes, until SIGTERM or Ctrl-C.
import { connectFromEnv, isolate, work } from "@carillon-scheduler/client/node";

const carillon = connectFromEnv();
await work(carillon, { queues: ["default"], concurrency: 4 }, isolate(new URL("./tasks.js", import.meta.url)));
carillon.close();
