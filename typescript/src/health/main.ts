/** The program of the health probe's thread, which responds even while a handler blocks the application's event loop. */
import { parentPort, workerData } from "node:worker_threads";
import { addressOf, listen, type ListenAddress, type Status } from "./listener.js";

const settings = workerData as { address: ListenAddress; status: Status };
let { status } = settings;
let reportedAt = performance.now();

function problem(): string | undefined {
  const blockedMs = performance.now() - reportedAt;
  return blockedMs > status.maxBlockedMs ? `the event loop has been blocked for ${Math.floor(blockedMs / 1000)} s` : status.problem;
}

parentPort!.on("message", (latest: Status) => {
  status = latest;
  reportedAt = performance.now();
});
listen(settings.address, problem).then(
  (server) => parentPort!.postMessage({ address: addressOf(server) }),
  (error: Error) => parentPort!.postMessage({ error: error.message }),
);
