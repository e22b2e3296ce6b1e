// Runs the shop's jobs in child processes, until SIGTERM or Ctrl-C.
import { connect, isolate, work } from "@carillon-scheduler/client/node";

const carillon = connect();
await work(carillon, { queues: ["default"], concurrency: 4 }, isolate(new URL("./tasks.js", import.meta.url)));
carillon.close();
