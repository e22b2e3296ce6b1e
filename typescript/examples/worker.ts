// worker.ts: runs jobs until Ctrl-C.
import { connectFromEnv, route, work, type Middleware } from "@carillon-scheduler/client/node";
import { sendMail } from "./mail.js";

const handler = route(sendMail.handle(({ to }) => `sent to ${to}`));

const timing: Middleware = (next) => (execution, signal) => {
  const began = Date.now();
  return next(execution, signal).finally(() => console.log(`${execution.headers.handler} took ${Date.now() - began} ms`));
};

const carillon = connectFromEnv();
await work(carillon, { queues: ["mail"], concurrency: 20, middleware: [timing] }, handler);
carillon.close();
