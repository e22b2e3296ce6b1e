// Handlers that block the event loop. The server's clock is virtual, so a lease expires only if a test waits in vain for its renewal.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import * as http from "node:http";
import * as net from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { test, type TestContext } from "node:test";
import type { Interceptor } from "@connectrpc/connect";
import { connect, durationFromMs } from "@carillon-scheduler/client/node";
import * as web from "@carillon-scheduler/client/web";
import { Queue } from "./queue.js";
import { binary, eventually, freePort, startVirtualServer } from "./server.js";

// With one shard, a claim brings jobs in the order of their creation.
const server = await startVirtualServer({ flags: ["--shards", "1"] });
const serverPort = Number(server.address.split(":")[1]);

async function listen(t: TestContext, listener: net.Server): Promise<string> {
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => void listener.close());
  return `127.0.0.1:${(listener.address() as net.AddressInfo).port}`;
}

test("running and unstarted jobs keep their leases, and finished ones are reported", async (t) => {
  const q = new Queue(t, server);
  const [finished, failed, running, unstarted] = [await q.add("identity"), await q.add("resume"), await q.add("block"), await q.add("block")];
  q.spawn({ concurrency: 4 });
  await q.blocked();
  await q.reaches(finished, "SUCCEEDED");
  assert.equal(Buffer.from((await q.reaches(failed, "DEAD")).progress).toString(), "half");
  await q.expectRenewals(running, unstarted);
  q.unblock();
  for (const id of [running, unstarted]) {
    assert.equal((await q.reaches(id, "SUCCEEDED")).attempts.length, 1);
  }
});

test("a lease that arrives during the block is kept", async (t) => {
  const q = new Queue(t, server);
  const first = await q.add("blockOnRequest");
  q.spawn();
  await q.reaches(first, "LEASED");
  await q.expectRenewals(first); // The next claim was sent before these heartbeats.
  writeFileSync(`${q.gate}.requested`, "");
  await q.blocked();
  const late = await q.add("identity");
  await q.reaches(late, "LEASED");
  await q.expectRenewals(first, late);
  q.unblock();
  await q.reaches(late, "SUCCEEDED");
});

test("an unstarted job is released before it can time out", async (t) => {
  const q = new Queue(t, server);
  await q.add("block");
  const innocent = await q.add("identity", { attemptTimeout: durationFromMs(2000) });
  q.spawn({ leaseMs: 60_000 });
  await q.blocked();
  await q.reaches(innocent, "READY");
  await q.advance(10_000);
  q.unblock();
  assert.equal((await q.reaches(innocent, "SUCCEEDED")).attempt, 1);
});

test("a module that NODE_OPTIONS preloads does not run in the lease thread", async (t) => {
  const q = new Queue(t, server);
  const preload = join(q.dir, "preload.cjs");
  writeFileSync(preload, 'process.chdir(".")'); // It throws in a thread.
  const id = await q.add("block");
  q.spawn({}, { NODE_OPTIONS: `--tls-min-v1.3 --require "${preload}"` });
  await q.blocked();
  await q.expectRenewals(id);
});

test("heartbeats fail over during the block", async (t) => {
  const sockets: net.Socket[] = [];
  const node = net.createServer((socket) => sockets.push(pipeline(socket, net.connect(serverPort, "127.0.0.1"), socket, () => {})));
  const q = new Queue(t, server);
  const id = await q.add("block");
  q.spawn({ address: `${await listen(t, node)},${server.address}` });
  await q.blocked();
  node.close();
  sockets.forEach((socket) => socket.destroy());
  await q.expectRenewals(id);
});

test("heartbeats use the client's proxy, certificates and token", async (t) => {
  const { dir } = new Queue(t, server);
  const [host, port, token] = ["jobs.carillon.test", await freePort(), "a1".repeat(32)];
  execFileSync(binary, ["certs", "create", "--dir", dir, "--host", "127.0.0.1", "--host", host]);
  writeFileSync(join(dir, "token"), token, { mode: 0o600 });
  const flags = "--data data --shards 1 --virtual-clock 2026-01-01T00:00:00Z --admin-token-file token --tls-cert server.pem --tls-key server-key.pem";
  const secure = spawn(binary, ["serve", "--listen", `127.0.0.1:${port}`, ...flags.split(" ")], { cwd: dir, env: {}, stdio: "ignore" });
  const exited = once(secure, "exit");
  const options = { token, tls: { ca: readFileSync(join(dir, "ca.pem"), "utf8") } };
  const client = connect(`127.0.0.1:${port}`, options);
  const proxy = http.createServer().on("connect", ({ url, headers }, socket) => {
    assert.deepEqual([url, headers["proxy-authorization"]], [`${host}:${port}`, `Basic ${btoa("ada:p@ss")}`]);
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, net.connect(port, "127.0.0.1"), socket, () => {});
  });
  try {
    await eventually(async () => Boolean(await client.jobs.listJobs({})), () => "the server is ready");
    const q = new Queue(t, { address: `${host}:${port}`, client });
    const id = await q.add("block");
    q.spawn({ client: options }, { HTTPS_PROXY: `ada:p%40ss@${await listen(t, proxy)}`, NO_PROXY: "other.test" });
    await q.blocked();
    await q.expectRenewals(id);
  } finally {
    client.close();
    secure.kill("SIGKILL");
    await exited;
  }
});

test("a block that outlasts a call's timeout does not fail the call", async (t) => {
  const [set, cleared] = [t.mock.method(globalThis, "setTimeout").mock, t.mock.method(globalThis, "clearTimeout").mock];
  // After a block of any length, the call's timers on this thread fire before its response is read.
  const blockAfterSending: Interceptor = (next) => (request) => {
    const response = next(request);
    if (request.method.name === "ListQueues") {
      assert.notEqual(set.callCount(), 0);
      const pending = set.calls.filter(({ result }) => !cleared.calls.some((call) => call.arguments[0] === result));
      pending.forEach(({ arguments: [fire] }) => fire());
      assert.ok(!request.signal.aborted);
    }
    return response;
  };
  const client = connect(server.address, { interceptors: [blockAfterSending] });
  const q = new Queue(t, { address: server.address, client });
  void q.work(async () => {
    set.resetCalls();
    await client.queues.listQueues({}, { timeoutMs: 600_000 });
  });
  t.after(() => client.close());
  await q.reaches(await q.add("any"), "SUCCEEDED");
});

test("at maxBlockedMs the block is reported, and only jobs with a timeout keep their leases", async (t) => {
  const q = new Queue(t, server);
  const timed = await q.add("hang", { attemptTimeout: durationFromMs(3_600_000) });
  const [guilty, unstarted] = [await q.add("block"), await q.add("identity")];
  q.spawn({ maxBlockedMs: 1000, concurrency: 3 }); // A claim for a fourth slot could take the released job again.
  await q.logs(/blocked for longer than maxBlockedMs.*"task":"block"/);
  await q.reaches(unstarted, "READY");
  await q.expectRenewals(timed);
  await q.expectRenewals(timed);
  await q.reaches(guilty, "DEAD");
});

test("a handler that blocks for ever ends the process, and the other jobs lose no attempt", async (t) => {
  const q = new Queue(t, server);
  const innocent = await q.add("hang", { retry: { maxAttempts: 2 } });
  await q.add("block", { attemptTimeout: durationFromMs(1000) });
  assert.notEqual((await q.spawn({ stuckAfterMs: 1, graceMs: 0 }).ended)[0], 0);
  assert.match(q.log, /cannot be stopped.*"task":"block"/);
  await q.reaches(innocent, "READY");
});

test("a worker with another transport warns", async (t) => {
  const q = new Queue(t, { address: server.address, client: web.connect(server.address) });
  void q.work(() => {});
  await q.reaches(await q.add("any"), "SUCCEEDED");
  assert.match(q.log, /blocks the event loop.*custom or web transport/);
});
