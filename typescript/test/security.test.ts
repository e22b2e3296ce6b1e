import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after as afterTests, test } from "node:test";
import { promisify } from "node:util";
import type { Interceptor } from "@connectrpc/connect";
import { after, CarillonError, Code, PermissionDeniedError, UnauthenticatedError, Worker, type Carillon } from "@carillon-scheduler/client";
import * as node from "@carillon-scheduler/client/node";
import { AuthMode, Role } from "@carillon-scheduler/client/v1";
import * as web from "@carillon-scheduler/client/web";
import { deadlineAfterTwoTries } from "./clock.js";
import { binary, eventually, freePort, startServer } from "./server.js";

const dir = await mkdtemp(join(tmpdir(), "carillon-ts-"));
const file = (name: string) => join(dir, name);
await promisify(execFile)(binary, ["certs", "create", "--dir", dir, "--host", "127.0.0.1"]);
await promisify(execFile)(binary, ["certs", "client", "--dir", dir, "billing"]);
const ca = await readFile(file("ca.pem"));
const adminToken = randomBytes(32).toString("hex");
await writeFile(file("admin-token"), adminToken, { mode: 0o600 });

const address = `127.0.0.1:${await freePort()}`;
const server = spawn(
  binary,
  [
    ...["serve", "--listen", address, "--data", file("data"), "--shards", "2", "--admin-token-file", file("admin-token")],
    ...["--tls-cert", file("server.pem"), "--tls-key", file("server-key.pem"), "--tls-client-ca", file("ca.pem")],
  ],
  { stdio: ["ignore", "ignore", "pipe"] },
);
const exited = once(server, "exit");
let log = "";
server.stderr.on("data", (chunk: Buffer) => (log += chunk.toString()));

const clients: Carillon[] = [];
afterTests(async () => {
  clients.forEach((client) => client.close());
  server.kill("SIGKILL");
  await exited;
  await rm(dir, { recursive: true });
});

/** Connects to the TLS server. The client is closed after the last test. */
function connect(options: node.NodeOptions): Carillon {
  const client = node.connect(address, { tls: { ca }, ...options });
  clients.push(client);
  return client;
}

const admin = connect({ token: adminToken });
await eventually(
  async () => (await admin.access.whoAmI({})).mode === AuthMode.ENFORCE,
  () => `the server enforces authentication; it says\n${log}`,
);
// Node's fetch cannot be given an authority, so the browser client calls a server without TLS on loopback.
const plain = await startServer("--admin-token-file", file("admin-token"), "--rate-limit-identity", "10");

async function createToken(name: string, role: Role, queue: string): Promise<string> {
  return (await admin.access.createToken({ name, grants: [{ role, tenants: ["*"], queues: [queue] }] })).secret;
}

/** Returns an interceptor, and the Authorization header that it saw for each request once that had ended. */
function recorder(): [Interceptor, (string | null)[]] {
  const seen: (string | null)[] = [];
  return [(next) => (request) => next(request).finally(() => seen.push(request.header.get("Authorization"))), seen];
}

test("connectFromEnv reads the command line's variables, and connect warns that it does not", async (t) => {
  const original = process.env;
  t.after(() => void (process.env = original));
  function fromEnv(env: NodeJS.ProcessEnv, options?: node.NodeOptions) {
    process.env = { CARILLON_ADDR: address, CARILLON_TLS_CA: file("ca.pem"), ...env };
    const client = node.connectFromEnv(options);
    clients.push(client);
    return () => client.jobs.listJobs({});
  }
  await fromEnv({ CARILLON_TOKEN: adminToken, CARILLON_TOKEN_FILE: "" })();
  await fromEnv({ CARILLON_TOKEN: "wrong" }, { token: adminToken })();
  const certificate = { CARILLON_TLS_CLIENT_CERT: file("client-billing.pem"), CARILLON_TLS_CLIENT_KEY: file("client-billing-key.pem") };
  await assert.rejects(fromEnv(certificate), PermissionDeniedError);

  await writeFile(file("rotated"), "wrong");
  const list = fromEnv({ CARILLON_TOKEN_FILE: file("rotated") });
  await assert.rejects(list, UnauthenticatedError);
  for (const content of [`${adminToken}\n`, ""]) {
    await writeFile(file("rotated"), content);
    await list();
  }

  assert.throws(() => fromEnv({ CARILLON_TOKEN_FILE: adminToken }), { message: "cannot read the file that CARILLON_TOKEN_FILE names: ENOENT" });
  assert.throws(() => fromEnv({ CARILLON_TOKEN: "a", CARILLON_TOKEN_FILE: "b" }), /cannot be combined/);
  assert.throws(() => fromEnv({ CARILLON_TLS_CA: file("rotated") }), /CARILLON_TLS_CA must name a PEM file/);
  const warn = t.mock.method(console, "warn", () => {});
  node.connect().close();
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /use connectFromEnv/);
});

test("a producer and a worker use TLS and their own tokens", async () => {
  const producer = connect({ token: `${await createToken("producer", Role.PRODUCER, "mail")}\r\n` });
  const secret = await createToken("worker", Role.WORKER, "mail");
  await producer.jobs.createJob({ job: { queue: "mail", schedule: after(0), payload: new TextEncoder().encode("hello") } });
  const stop = new AbortController();
  let payload = "";
  await new Worker(connect({ token: () => Promise.resolve(secret) }), { queues: ["mail"] }, (execution) => {
    payload = new TextDecoder().decode(execution.payload);
    stop.abort();
  }).run(stop.signal);
  assert.equal(payload, "hello");
});

for (const protocol of ["connect", "grpc", "grpc-web"] as const) {
  test(`access errors are typed and not retried: ${protocol}`, async () => {
    const [record, seen] = recorder();
    const token = await createToken(`viewer-${protocol}`, Role.VIEWER, "*");
    const create = (options: node.NodeOptions) =>
      connect({ protocol, interceptors: [record], ...options }).jobs.createJob({ job: { schedule: after(0) } });
    await assert.rejects(create({}), UnauthenticatedError);
    await assert.rejects(create({ token: "wrong" }), UnauthenticatedError);
    await assert.rejects(create({ token }), PermissionDeniedError);
    assert.deepEqual(seen, [null, null, null, null], "one check of the version each, one create, and the interceptor sees no token");
  });
}

test("a worker stops when it may not claim", async () => {
  const client = connect({ token: await createToken("other-worker", Role.WORKER, "other") });
  await assert.rejects(new Worker(client, { queues: ["mail"] }, () => {}).run(new AbortController().signal), PermissionDeniedError);
});

test("a client certificate identifies the caller", async () => {
  await admin.access.putBinding({
    name: "billing",
    binding: { certificate: "billing", grants: [{ role: Role.VIEWER, tenants: ["*"], queues: ["*"] }] },
  });
  const tls = { ca, cert: await readFile(file("client-billing.pem")), key: await readFile(file("client-billing-key.pem")) };
  assert.equal((await connect({ tls }).access.whoAmI({})).identity, "cert:billing");
  assert.throws(() => connect({ tls: { ca, cert: tls.cert } }), /tls.cert and tls.key/);
  assert.throws(() => connect({ tls: { ca: file("ca.pem") } }), /tls.ca .* not its name/);
});

test("a server that cannot be verified is not called", async (t) => {
  const client = connect({ tls: {}, token: adminToken, interceptors: [deadlineAfterTwoTries(t)] });
  await assert.rejects(client.access.whoAmI({}), /certificate.*tls\.ca/);
});

test("the token function is called for each request", async () => {
  const tokens = [await createToken("first", Role.VIEWER, "*"), await createToken("second", Role.VIEWER, "*")];
  tokens.unshift(adminToken); // for the check of the server's version
  const client = connect({ token: () => tokens.shift() ?? "" });
  assert.equal((await client.access.whoAmI({})).identity, "token:first");
  assert.equal((await client.access.whoAmI({})).identity, "token:second");
  await assert.rejects(client.access.whoAmI({}), UnauthenticatedError);
});

test("a token function that fails or hangs ends the call", async () => {
  const cause = new Error("the provider is down");
  await assert.rejects(connect({ token: () => Promise.reject(cause) }).jobs.listJobs({}), { code: Code.Unauthenticated, cause });
  const hanging = connect({ token: () => new Promise<string>(() => {}) });
  await assert.rejects(hanging.jobs.listJobs({}, { timeoutMs: 50 }), { code: Code.DeadlineExceeded });
});

test("a worker outlasts a failure of its token function", async () => {
  const secret = await createToken("patient-worker", Role.WORKER, "patient");
  await admin.jobs.createJob({ job: { queue: "patient", schedule: after(0) } });
  let calls = 0;
  const client = connect({ token: () => (calls++ === 0 ? Promise.reject(new Error("the provider is down")) : secret) });
  const stop = new AbortController();
  const logger = { info() {}, warn() {}, error() {} };
  await new Worker(client, { queues: ["patient"], logger }, () => stop.abort()).run(stop.signal);
});

test("the audit log can be read", async () => {
  await createToken("audited", Role.VIEWER, "*");
  const { records } = await admin.audit.listAuditRecords({});
  assert.ok(records.some((record) => record.actor === "admin-token" && record.target.includes("audited")));
});

test("the browser client sends its token", async () => {
  assert.equal((await web.connect(plain.address, { token: adminToken }).access.whoAmI({})).identity, "admin-token");
  await assert.rejects(web.connect(plain.address).access.whoAmI({}), UnauthenticatedError);
});

test("a rate-limited call is retried after its hint", async () => {
  const refusals: CarillonError[] = [];
  const record: Interceptor = (next) => (request) =>
    next(request).catch((error: unknown) => {
      refusals.push(CarillonError.from(error));
      throw error;
    });
  const client = web.connect(plain.address, { token: adminToken, interceptors: [record] });
  // A batch overdraws the allowance. The slower the machine, the larger it must be for the next call to come too early.
  for (let length = 15; refusals.length === 0 && length < 1000; length *= 2) {
    await client.jobs.batchCreateJobs({ items: Array.from({ length }, () => ({ job: { schedule: after(60_000) } })) });
    refusals.length = 0;
    await client.jobs.listJobs({});
  }
  assert.deepEqual(refusals.map(({ code }) => code), [Code.ResourceExhausted], "the first retry succeeds");
  assert.ok(refusals[0]?.retryAfterMs);
});

// connect makes no connection, so these addresses are never called.
for (const [platform, connectTo] of [["Node.js", node.connect], ["browser", web.connect]] as const) {
  test(`a token is not sent in plain text to another machine: ${platform}`, () => {
    for (const addresses of ["scheduler.example:7070", "localhost:1,http://192.0.2.1", "127.0.0.1.example:1"]) {
      assert.throws(() => connectTo(addresses, { token: "secret" }), /without TLS/);
      connectTo(addresses, { token: "secret", allowPlaintextToken: true }).close();
    }
    connectTo("https://scheduler.example,localhost:1,127.0.0.2:1,[::1]:1", { token: "secret" }).close();
  });

  test(`a malformed token is refused without being shown: ${platform}`, () => {
    for (const token of [" ", "Bearer secret", "secret\nsecret", '"secret"', "secreté"]) {
      assert.throws(() => connectTo("localhost:1", { token }), (error) => error instanceof TypeError && !error.message.includes("secret"));
    }
  });
}
