// A worker for unruly.ts. Its argument is a ProgramOptions in JSON.
import { connect, isolate, work, type Handler } from "@carillon-scheduler/client/node";
import type { ProgramOptions } from "./queue.js";
import unruly from "./unruly.js";

const { address, client = {}, mode, killAfterMs, module, queues = [], ...config } = JSON.parse(process.argv[2]!) as ProgramOptions;
const url = new URL(module ?? "./unruly.js", import.meta.url);
const load = async () => (module ? ((await import(url.href)) as { default: Handler }).default : unruly);
const { token } = client;
const carillon = connect(address, { ...client, token: token && (() => Promise.resolve(token as string)) });
process.on("SIGTERM", () => console.error("stopping"));
await work(carillon, { queues, ...config }, mode ? isolate(url, { mode, killAfterMs }) : await load());
carillon.close();
