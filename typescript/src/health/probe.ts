/** Serves the health probe of the workers in a process, for Node.js. Workers with the same address share one probe. */
import { once } from "node:events";
import type { Worker } from "node:worker_threads";
import { program } from "../gen/health-program.js";
import { errorText } from "../outcome.js";
import type { ProbedWorker } from "../platform.js";
import { startThread } from "../thread.js";
import { addressOf, listen, type ListenAddress, type Status } from "./listener.js";

/** The interval between reports to the thread. */
const reportMs = 200;

interface Listening {
  address: string;
  close(): Promise<unknown>;
}

interface Probe {
  workers: Set<ProbedWorker>;
  listening: Promise<Listening>;
}

const probes = new Map<string, Probe>();

/** Adds a worker to the probe at an address, until the returned function is called. */
export async function serveHealth(address: string, worker: ProbedWorker): Promise<() => Promise<void>> {
  const { workers, listening } = probes.get(address) ?? openProbe(address, worker);
  workers.add(worker);
  try {
    worker.logger.info("serving the health probe", { address: (await listening).address });
  } catch (cause) {
    probes.delete(address);
    throw new Error(`healthAddress: cannot listen on ${address}: ${errorText(cause)}`, { cause });
  }
  return async () => {
    workers.delete(worker);
    if (workers.size === 0) {
      probes.delete(address);
      await (await listening).close();
    }
  };
}

function openProbe(address: string, first: ProbedWorker): Probe {
  const workers = new Set([first]);
  const status = (): Status => ({
    problem: [...workers].map((worker) => worker.problem()).find((problem) => problem !== undefined),
    maxBlockedMs: Math.min(...[...workers].map((worker) => worker.maxBlockedMs)),
  });
  const probe = { workers, listening: listenInThread(parseAddress(address), status, first) };
  probes.set(address, probe);
  return probe;
}

function parseAddress(address: string): ListenAddress {
  const [, ipv6, host, port] = /^(?:\[(.+)\]|([^:/\s]*)):(\d{1,5})$/.exec(address) ?? [];
  if (port === undefined || Number(port) > 65535) {
    throw new RangeError(`healthAddress: want host:port or :port, such as ":8081", is ${JSON.stringify(address)}`);
  }
  return { host: ipv6 ?? (host || undefined), port: Number(port) };
}

async function listenInThread(address: ListenAddress, status: () => Status, { logger }: ProbedWorker): Promise<Listening> {
  let thread: Worker;
  try {
    thread = startThread(program, { address, status: status() });
  } catch {
    return listenHere(address, status); // The worker warns that it cannot start threads.
  }
  const reports = setInterval(() => thread.postMessage(status()), reportMs);
  const close = () => {
    clearInterval(reports);
    return thread.terminate();
  };
  try {
    const [reply] = (await once(thread, "message")) as [{ address: string } | { error: string }];
    if ("error" in reply) {
      throw new Error(reply.error);
    }
    thread.on("error", (error) => logger.error("the health probe has failed", { error }));
    return { address: reply.address, close };
  } catch (error) {
    await close();
    throw error;
  }
}

async function listenHere(address: ListenAddress, status: () => Status): Promise<Listening> {
  const server = await listen(address, () => status().problem);
  const close = () => {
    server.close().closeAllConnections();
    return once(server, "close");
  };
  return { address: addressOf(server), close };
}
