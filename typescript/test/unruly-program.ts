// A worker for unruly.ts. Its argument is a ProgramOptions in JSON.
import { connect, isolate, work } from "@carillon-scheduler/client/node";
import type { ProgramOptions } from "./queue.js";
import handler from "./unruly.js";

const { address, client = {}, mode, queues = [], ...config } = JSON.parse(process.argv[2]!) as ProgramOptions;
const { token } = client;
const carillon = connect(address, { ...client, token: token && (() => Promise.resolve(token as string)) });
process.on("SIGTERM", () => console.error("stopping"));
await work(carillon, { queues, ...config }, mode ? isolate(new URL("./unruly.js", import.meta.url), { mode }) : handler);
carillon.close();
