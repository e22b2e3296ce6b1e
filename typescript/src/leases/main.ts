/** The program of the lease thread; see protocol.ts. */
import { setDefaultResultOrder } from "node:dns";
import { parentPort, receiveMessageOnPort, workerData, type MessagePort } from "node:worker_threads";
import type { Load } from "../bootstrap.js";
import type { Endpoints } from "../endpoint.js";
import { sleep } from "../time.js";
import { Batch, type TrackedLease } from "./batch.js";
import { Network } from "./network.js";
import { alignClock, sharedNow, type Call, type Note, type Reply, type Request } from "./protocol.js";
import { Renewer } from "./renewer.js";
import { Stage } from "./table.js";
import { report, Watchdog } from "./watchdog.js";

declare const load: Load;

/** The interval between checks. An event loop that does not respond from one to the next has stalled. */
const checkMs = 100;
/** How long each step of ending the process may take. */
const exitStepMs = 2000;

const settings = workerData as { endpoints: Endpoints; notes: MessagePort; isDebugged: boolean; dnsOrder: "verbatim"; clockOrigin: number };
alignClock(settings.clockOrigin);
const network = new Network(settings.endpoints);
const runs = new Map<number, { renewer: Renewer; watchdog: Watchdog }>();
const batches = new Map<number, Batch>();
/** When the ping was sent that has no response yet. */
let pingedAt: number | undefined;
let stalledAt = -Infinity;
let checkedAt = sharedNow();
let isExiting = false;

const post = (reply: Reply) => parentPort!.postMessage(reply);

async function relay(call: Call): Promise<void> {
  const reply = await network.relay(call);
  post(reply);
  if (call.claim && reply.type === "response") {
    batches.set(call.id, new Batch(call.claim, call.url, reply));
  }
}

function receive(request: Request): unknown {
  switch (request.type) {
    case "call":
      return relay(request);
    case "abort":
      return network.abort(request.id);
    case "open":
      return runs.set(request.run, { renewer: new Renewer(network.workers, request.limits), watchdog: new Watchdog(request.limits) });
    case "close":
      return runs.delete(request.run);
    case "disconnect":
      return network.disconnect();
    case "pong":
      return (pingedAt = undefined);
  }
}

function readNotes(): void {
  for (let received; (received = receiveMessageOnPort(settings.notes)); ) {
    const { call, index, ...facts } = received.message as Note;
    const lease = batches.get(call)?.leases[index];
    if (lease) {
      Object.assign(lease, facts);
    }
  }
}

function check(): void {
  const now = sharedNow();
  if (pingedAt === undefined) {
    pingedAt = now;
    post({ type: "ping" });
  } else if (now - checkedAt > 100 * checkMs) {
    pingedAt = now; // The whole process was suspended.
  } else {
    stalledAt = now;
  }
  checkedAt = now;
  batches.forEach((batch, id) => (batch.isSettled || !runs.has(batch.run)) && batches.delete(id));
  readNotes();
  const lasting = [...batches.values()].filter((batch) => now - batch.receivedAt >= checkMs);
  const checked = lasting.some((batch) => batch.needsCheck(stalledAt)) ? lasting : [];
  for (const [run, { renewer, watchdog }] of runs) {
    const leases = checked.flatMap((batch) => (batch.run === run ? batch.leases : [])).filter((l) => l.stage !== Stage.Settled);
    // A breakpoint looks like a blocked loop.
    if (watchdog.check(leases, now, pingedAt) && !settings.isDebugged && !isExiting) {
      void exit(leases);
    }
    renewer.check(leases, now, pingedAt, stalledAt);
  }
}

/** Ends the process. If the culprit is known, the other handlers' jobs are first released, so that they lose no attempt. */
async function exit(leases: TrackedLease[]): Promise<void> {
  isExiting = true;
  report("ending the process, because a handler that blocks the event loop cannot be stopped", { pid: process.pid });
  if (leases.some((lease) => lease.stage === Stage.Calling)) {
    leases.forEach((lease) => lease.releaseIf(Stage.Running));
  }
  for (let ms = 0; ms < 5 * exitStepMs && leases.some((lease) => lease.stage === Stage.Releasing); ms += checkMs) {
    await sleep(checkMs);
  }
  // The inspector can interrupt JavaScript, which shows where it is. It also works as a container's first process, which cannot kill
  // itself. Only the signal ends a system call.
  setTimeout(() => process.kill(process.pid, "SIGKILL"), exitStepMs);
  try {
    const session = new ((await load("node:inspector")) as typeof import("node:inspector")).Session();
    session.connectToMainThread();
    session.post("Runtime.evaluate", { expression: 'console.trace("the event loop is blocked"); process.exit(1)' });
  } catch {
    // This build of Node.js has no inspector.
  }
}

setDefaultResultOrder(settings.dnsOrder);
parentPort!.on("message", receive);
setInterval(check, checkMs);
check();
