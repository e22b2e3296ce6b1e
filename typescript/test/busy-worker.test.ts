// A worker with a backlog, behind a load balancer that ends TLS, requires a client certificate and sees the exchanges over HTTP/1.1.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pipeline } from "node:stream";
import { after, test, type TestContext } from "node:test";
import { createSecureContext, createServer, type TLSSocket } from "node:tls";
import { Kind } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import { Connection } from "../src/http1/connection.js";
import { Queue } from "./queue.js";
import { binary, eventually, startServer } from "./server.js";

const exchangePath = "/carillon.v1.ExchangeService/Exchange";
const server = await startServer();
const dir = mkdtempSync(join(tmpdir(), "carillon-ts-"));
after(() => rmSync(dir, { recursive: true }));
execFileSync(binary, ["certs", "create", "--dir", dir, "--host", "127.0.0.1"]);
execFileSync(binary, ["certs", "client", "--dir", dir, "worker"]);
const pem = (name: string) => readFileSync(join(dir, `${name}.pem`), "utf8");
const tls = { ca: pem("ca"), cert: pem("client-worker"), key: pem("client-worker-key") };

class Balancer {
  exchanges = 0;
  failedHandshakes = 0;
  closedConnections = 0;
  receivedBytes = 0;
  /** Is called for the first exchange over HTTP/1.1, whose response is then withheld. */
  intercept: ((socket: TLSSocket) => void) | undefined;

  /** Returns the address. */
  async listen(t: TestContext, ALPNProtocols = ["h2", "http/1.1"], host = "127.0.0.1"): Promise<string> {
    const options = { ca: tls.ca, cert: pem("server"), key: pem("server-key"), requestCert: true, noDelay: true, ALPNProtocols };
    const listener = createServer(options, (socket) => this.#forward(socket));
    listener.on("tlsClientError", () => this.failedHandshakes++);
    await once(listener.listen(0, host), "listening");
    t.after(() => void listener.close());
    return `${host}:${(listener.address() as AddressInfo).port}`;
  }

  #forward(socket: TLSSocket): void {
    const upstream = connect(Number(server.address.split(":").at(-1)), "127.0.0.1").setNoDelay();
    let intercept: typeof this.intercept;
    socket.on("data", (data: Buffer) => {
      this.receivedBytes += data.length;
      if (data.includes(`POST ${exchangePath} HTTP/1.1`) && ++this.exchanges === 1) {
        intercept = this.intercept;
      }
    });
    socket.on("close", () => {
      this.closedConnections++;
      upstream.destroy();
    });
    upstream.on("data", (data) => (intercept ? intercept(socket) : socket.write(data)));
    pipeline(socket, upstream, () => {});
  }
}

/** Starts a worker process, and adds jobs until a condition holds. */
async function keepBusy(t: TestContext, address: string, condition: () => boolean, runtime?: string[]) {
  const q = new Queue(t, server);
  const env = { DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
  const worker = q.spawn({ address, client: { tls }, concurrency: 2, leaseMs: 600_000 }, env, undefined, runtime);
  const kind = new Kind<number>("echo", { queue: q.name });
  const ids: string[] = [];
  const addJobs = async () => {
    const items = Array.from({ length: 20 }, (_, i) => ({ job: kind.job(ids.length + i) }));
    const { results } = await server.client.jobs.batchCreateJobs({ items });
    ids.push(...results.map(({ result }) => (result.case === "receipt" ? result.value.id : assert.fail(result.value?.message))));
  };
  const isLastJobDone = async () => {
    const { executions } = await server.client.executions.listExecutions({ jobId: ids.at(-1) });
    return executions[0]?.state === ExecutionState.SUCCEEDED;
  };
  const poll = async () => {
    if (ids.length === 0 || (await isLastJobDone())) {
      await addJobs();
    }
    return condition();
  };
  await eventually(poll, () => `${String(condition)}\n${q.log}`);
  return {
    q,
    async expectEachJobRanOnce() {
      for (const [i, id] of ids.entries()) {
        const { state, attempt, result } = await server.client.waitForJob(id);
        assert.deepEqual([state, attempt, Buffer.from(result).toString()], [ExecutionState.SUCCEEDED, 1, String(i)]);
      }
    },
    async expectCleanExit() {
      process.kill(worker.pid, "SIGTERM");
      assert.deepEqual(await worker.ended, [0, null], q.log);
    },
  };
}

for (const [name, runtime] of Object.entries({
  "Node.js": [process.execPath],
  Bun: [resolve("../bin/.runtimes/node_modules/.bin/bun"), "--no-install"],
  Deno: [resolve("../bin/.runtimes/node_modules/.bin/deno"), "run", "--allow-all", "--cached-only"],
})) {
  const skip = !existsSync(runtime[0]!) && "the runtime is missing; run .ci/install-tools";

  test(`with ${name}, a busy worker sends its exchanges over HTTP/1.1, and loses no attempt with a response`, { skip }, async (t) => {
    const balancer = new Balancer();
    balancer.intercept = (socket) => socket.destroy();
    const worker = await keepBusy(t, await balancer.listen(t), () => balancer.exchanges > 0, runtime);
    await worker.expectEachJobRanOnce();
    await worker.expectCleanExit();
  });

  test(`with ${name}, a worker exits while its connection for exchanges is open`, { skip }, async (t) => {
    const balancer = new Balancer();
    const worker = await keepBusy(t, await balancer.listen(t), () => balancer.exchanges >= 5, runtime);
    await worker.expectEachJobRanOnce();
    await worker.expectCleanExit();
  });

  test(`with ${name}, a busy worker needs only HTTP/2`, { skip }, async (t) => {
    const balancer = new Balancer();
    const worker = await keepBusy(t, await balancer.listen(t, ["h2"]), () => balancer.failedHandshakes > 0, runtime);
    await worker.expectEachJobRanOnce();
    await worker.expectCleanExit();
    assert.equal(balancer.exchanges, 0);
    assert.doesNotMatch(worker.q.log, /failed/);
  });
}

test("a worker that stops during an exchange delivers its completions, and gives back its claim", async (t) => {
  const balancer = new Balancer();
  let isWithheld = false;
  balancer.intercept = () => (isWithheld = true);
  const worker = await keepBusy(t, await balancer.listen(t), () => isWithheld);
  await worker.expectCleanExit();
  const { executions } = await server.client.executions.listExecutions({ queue: worker.q.name, state: ExecutionState.RUNNING });
  assert.deepEqual(executions, []);
});

for (const [name, host, ca] of [
  ["an unknown authority", "127.0.0.1", undefined],
  ["the name of another host", "127.0.0.2", tls.ca],
] as const) {
  test(`nothing is sent to a server whose certificate has ${name}`, async (t) => {
    const balancer = new Balancer();
    const address = await balancer.listen(t, undefined, host);
    const peer = { url: new URL(`https://${address}`), secureContext: createSecureContext({ ...tls, ca }), maxBytes: 1000 };
    await assert.rejects(new Connection(peer, () => {}).send(Buffer.from("a token"), 120_000), /certificate/);
    await eventually(
      () => balancer.failedHandshakes + balancer.closedConnections > 0,
      () => "the connection is closed",
    );
    assert.equal(balancer.receivedBytes, 0);
  });
}
