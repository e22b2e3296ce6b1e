// The client behind nginx with its default settings, a forward proxy and a load balancer.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { createServer } from "node:http";
import * as http2 from "node:http2";
import { connect, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, test } from "node:test";
import { Code, Worker } from "@carillon-scheduler/client";
import * as node from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import * as web from "@carillon-scheduler/client/web";
import { proxyFor } from "../src/proxy.js";
import { binary, eventually, freePort, startServer } from "./server.js";

const remote = "jobs.carillon.test";
const server = await startServer();
const dir = await mkdtemp(join(tmpdir(), "carillon-ts-"));
execFileSync(binary, ["certs", "create", "--dir", dir, "--host", "127.0.0.1", "--host", remote]);
const tls = { ca: await readFile(join(dir, "ca.pem")) };
const [port, tlsPort] = [await freePort(), await freePort()];
const [plain, secure] = [`127.0.0.1:${port}`, `127.0.0.1:${tlsPort}`];
const nginx = spawn("../integration/nginx/run-nginx", [dir, server.address, plain, secure], { stdio: ["ignore", "ignore", "inherit"] });
const exited = once(nginx, "exit");
after(async () => {
  nginx.kill("SIGKILL");
  await exited;
  await rm(dir, { recursive: true });
});
await eventually(async () => nginx.exitCode !== null || (await fetch(`http://${plain}/readyz`)).ok, () => "nginx is ready");

for (const [queue, carillon] of Object.entries({
  http: node.connect(plain),
  https: node.connect(secure, { tls }),
  grpc: node.connect(plain, { protocol: "grpc" }),
  fetch: web.connect(plain),
})) {
  test(`large batches of jobs and results pass through nginx: ${queue}`, async (t) => {
    t.after(() => carillon.close());
    // This call is not idempotent, so the first try must reach the server.
    await assert.rejects(carillon.queues.deleteQueue({ name: "none" }), { code: Code.NotFound });
    const data = new Uint8Array(250_000);
    const items = Array.from({ length: 10 }, () => ({ job: { queue, payload: data } }));
    const { results } = await carillon.jobs.batchCreateJobs({ items });
    const ids = new Set(results.map(({ result }) => (result.case === "receipt" ? result.value.id : assert.fail(result.value?.message))));
    assert.equal(ids.size, items.length);

    const stop = new AbortController();
    const running: (() => void)[] = [];
    await new Worker(carillon, { queues: [queue] }, async (execution) => {
      await new Promise<void>((finish) => running.push(finish) === ids.size && running.forEach((f) => f()));
      stop.abort();
      execution.setProgress("done");
      return data;
    }).run(stop.signal);
    for (const id of ids) {
      const { state, attempt, progress } = await carillon.waitForJob(id);
      assert.deepEqual([state, attempt, Buffer.from(progress).toString()], [ExecutionState.SUCCEEDED, 1, "done"]);
    }
  });
}

test("a split batch creates the same jobs as a whole one, and an item that is too large gets a clear error", async () => {
  const items = [250_000, 250_000, 1 << 20, 250_000, 250_000].map((size) => ({ job: { payload: new Uint8Array(size) } }));
  const create = async (address: string) =>
    (await web.connect(address).jobs.batchCreateJobs({ items, requestId: "once" })).results.map(({ result }) => result.value);
  const [split, whole] = [await create(plain), await create(server.address)];
  assert.match(JSON.stringify(split.splice(2, 1)), /invalid_argument.*HTTP 413/);
  whole.splice(2, 1);
  assert.deepEqual(split, whole);
  await assert.rejects(web.connect(plain).jobs.createJob(items[2]!), { code: Code.InvalidArgument, notApplied: true, message: /proxy/ });
});

test("calls follow the proxy variables", async (t) => {
  const { lookup } = dns;
  t.mock.method(dns, "lookup", (_: string, options: dns.LookupOptions, done: () => void) => lookup("127.0.0.1", options, done));
  let proxied: boolean;
  const proxy = createServer(({ url = "" }, response) => {
    proxied = url.startsWith("http://");
    response.setHeader("Content-Type", "application/proto").end();
  });
  proxy.on("connect", (_, socket) => {
    proxied = true;
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, connect(tlsPort, "127.0.0.1"), socket, () => {});
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { env } = process;
  t.after(() => ((process.env = env), proxy.close()));
  const [http, https] = [`http://${remote}:${port}`, `https://${remote}:${tlsPort}`];
  for (const [variable, address, exempt, want] of [
    ["HTTPS_PROXY", https, "", true],
    ["http_proxy", http, `other.test, 10.0.0.0/8, 0.0.0.0/99, ${remote}:1`, true],
    // 0.0.0.0 leads to nginx too, but unlike 127.0.0.1 it is not always exempt.
    ["HTTP_PROXY", `http://0.0.0.0:${port}`, "10.0.0.0/8", true],
    ["HTTP_PROXY", `http://0.0.0.0:${port}`, "0.0.0.0/8", false],
    ["HTTP_PROXY", https, "", false],
    ["HTTPS_PROXY", secure, "", false],
    ...["*", `other.test, ${remote}`, `${remote}:${tlsPort}`, ".carillon.test"].map((list) => ["HTTPS_PROXY", https, list, false] as const),
  ] as const) {
    process.env = { [variable]: `127.0.0.1:${(proxy.address() as AddressInfo).port}`, NO_PROXY: exempt };
    proxied = false;
    const carillon = node.connect(address, { tls });
    await carillon.cluster.getClock({}).finally(() => carillon.close());
    assert.equal(proxied, want, `${variable} for ${address}, except ${exempt}`);
  }
});

test("a proxy's refusal of a tunnel fails the call with its status", async (t) => {
  const proxy = createServer().on("connect", (_, socket) => socket.end("HTTP/1.1 407 Who are you\r\n\r\n"));
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { env } = process;
  t.after(() => ((process.env = env), proxy.close()));
  process.env = { HTTPS_PROXY: `127.0.0.1:${(proxy.address() as AddressInfo).port}` };
  await assert.rejects(node.connect(`https://${remote}`).cluster.getClock({}), /HTTP 407/);
});

test("a proxy gets its credentials, and a tunnel that is unavailable is tried again", async (t) => {
  const credentials: unknown[] = [];
  const proxy = createServer().on("connect", ({ headers }, socket) => {
    if (credentials.push(headers["proxy-authorization"]) === 1) {
      socket.end("HTTP/1.1 503 Busy\r\n\r\n");
      return;
    }
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, connect(tlsPort, "127.0.0.1"), socket, () => {});
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const { env } = process;
  t.after(() => ((process.env = env), proxy.close()));
  process.env = { HTTPS_PROXY: `HTTP://ada:p%40ss@127.0.0.1:${(proxy.address() as AddressInfo).port}` };
  const carillon = node.connect(`https://${remote}:${tlsPort}`, { tls });
  await carillon.cluster.getClock({}).finally(() => carillon.close());
  assert.deepEqual(credentials, Array(2).fill(`Basic ${btoa("ada:p@ss")}`));
});

test("a version of Deno that would bypass the proxy is refused", (t) => {
  const { env } = process;
  t.after(() => ((process.env = env), delete process.versions.deno));
  process.env = { HTTP_PROXY: "127.0.0.1:1" };
  process.versions.deno = "2.8.0";
  assert.throws(() => proxyFor(new URL(`http://${remote}`)), /Deno before 2.9 would ignore HTTP_PROXY/);
  process.versions.deno = "2.10.0";
  assert.equal(proxyFor(new URL(`http://${remote}`)), "http://127.0.0.1:1/");
});

test("NO_PROXY matches any spelling of an IPv6 address", (t) => {
  const { env } = process;
  t.after(() => (process.env = env));
  for (const [entry, isExempt] of Object.entries({ "fd00:0::1": true, "[fd00:0::1]:7070": true, "[fd00::1]:1": false, "fd00::2": false })) {
    process.env = { HTTP_PROXY: "127.0.0.1:1", NO_PROXY: entry };
    assert.equal(proxyFor(new URL("http://[fd00::1]:7070")) === undefined, isExempt, entry);
  }
});

test("the client reconnects when a load balancer picked an isolated node", async (t) => {
  let first: unknown;
  const balancer = http2.createServer(({ stream }, response) => {
    if ((first ??= stream.session) === stream.session) {
      response.writeHead(503, { "Content-Type": "application/json", "Carillon-Isolated": "true" }).end('{"code":"unavailable"}');
    } else {
      response.writeHead(200, { "Content-Type": "application/proto" }).end();
    }
  });
  await once(balancer.listen(0, "127.0.0.1"), "listening");
  const carillon = node.connect(`127.0.0.1:${(balancer.address() as AddressInfo).port}`);
  t.after(() => (carillon.close(), balancer.close()));
  await carillon.cluster.getCluster({});
});
