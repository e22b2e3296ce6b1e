// The pool of HTTP/1.1 connections, against HTTP servers that respond as each test says. Its timers run on a virtual clock.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { Socket, type AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Code } from "@connectrpc/connect";
import type { EncodedRequest } from "../src/call.js";
import { CarillonError, isIsolated, isTooLarge, mayRepeat } from "../src/errors.js";
import { ConnectionPool } from "../src/http1/pool.js";

const proto = { "Content-Type": "application/proto" };
const path = "/carillon.v1.JobService/CreateJob";
const maxBytes = 1 << 20;
const timeoutMs = 7000;

type Respond = (response: ServerResponse, request: IncomingMessage) => unknown;
const echo: Respond = async (response, request) => response.writeHead(200, proto).end(await buffer(request));

async function until(condition: () => boolean): Promise<void> {
  const deadline = Date.now() + 120_000;
  while (!condition()) {
    assert.ok(Date.now() < deadline, String(condition));
    await setImmediate();
  }
}

/** Starts a server, and returns a pool that has no connection to it yet. */
async function setUp(t: TestContext, respond: Respond, respondToCheck = echo) {
  const sockets: Socket[] = [];
  const server = createServer((request, response) => {
    (request.url === "/prefix/grpc.health.v1.Health/Check" ? respondToCheck : respond)(response, request);
  });
  server.keepAliveTimeout = 0;
  server.on("connection", (socket) => sockets.push(socket));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const pool = new ConnectionPool(`http://${host}/prefix`, undefined, maxBytes);
  t.after(() => {
    pool.close();
    server.close();
  });

  let now = 0;
  const timers = new Set<{ at: number; fire: () => void }>();
  t.mock.method(performance, "now", () => now);
  t.mock.method(globalThis, "clearTimeout", timers.delete.bind(timers));
  t.mock.method(globalThis, "setTimeout", (fire: (arg: unknown) => void, ms: number, arg: unknown) => {
    const timer = { at: now + ms, fire: () => fire(arg), unref: () => timer };
    timers.add(timer);
    return timer;
  });
  const released = t.mock.method(Socket.prototype, "unref").mock;
  const request: EncodedRequest = {
    url: `http://${host}/prefix${path}`,
    header: [["authorization", "Bearer token"]],
    body: new Uint8Array(),
    timeoutMs,
    isBrief: true,
  };
  return {
    pool,
    request,
    host,
    sockets,
    call: (body = new Uint8Array(), signal?: AbortSignal) => pool.trySend({ ...request, body }, signal) ?? assert.fail("no connection"),
    /** Reports the two calls after which the pool may open a connection. */
    missTwice: () => [request, request].forEach((missed) => pool.noteMiss(missed)),
    /** Adds a connection. Its socket is unreferenced when it is made, and again after its health check. */
    async open() {
      const before = released.callCount();
      this.missTwice();
      await until(() => released.callCount() === before + 2);
      await setImmediate();
    },
    /** Advances the clock. The timers do not fire if the process is suspended. */
    advance(ms: number, isSuspended = false) {
      now += ms;
      [...timers].forEach((timer) => !isSuspended && timer.at <= now && timers.delete(timer) && timer.fire());
    },
    async expectClosed() {
      await until(() => sockets.length > 0 && sockets.every((socket) => socket.destroyed));
      assert.equal(pool.trySend(request, undefined), undefined);
    },
  };
}

/** Returns the error of a call as the application sees it. */
function failureOf(call: Promise<unknown>): Promise<CarillonError> {
  return call.then(
    () => assert.fail("the call succeeded"),
    (error) => CarillonError.from(error),
  );
}

test("one connection carries calls of any size, with their headers", async (t) => {
  const requests: IncomingMessage[] = [];
  const peer = await setUp(t, (response, request) => {
    requests.push(request);
    echo(response.setHeader("Carillon-Home", "n1"), request);
  });
  await peer.open();
  for (const size of [0, 1, maxBytes, 100]) {
    const sent = Uint8Array.from({ length: size }, (_, i) => i % 251);
    const { body, header } = await peer.call(sent);
    assert.deepEqual(body, sent);
    assert.equal(body.buffer.byteLength, size, "no other memory is copied to the application's thread");
    assert.equal(new Headers(header).get("Carillon-Home"), "n1");
  }
  const { url, headers } = requests[0]!;
  assert.deepEqual(
    [url, headers.host, headers.authorization, headers["connect-timeout-ms"]],
    [`/prefix${path}`, peer.host, "Bearer token", String(timeoutMs)],
  );
  assert.equal(peer.sockets.length, 1);
});

for (const [name, respond] of Object.entries<Respond>({
  "is closed before the response": (response) => response.socket!.end(),
  "is reset": (response) => response.socket!.resetAndDestroy(),
  "is closed within the body": (response) => response.socket!.end("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na"),
  "is closed after a chunk": (response) => response.writeHead(200, proto).write("a", () => response.socket!.end()),
  "receives no HTTP": (response) => response.socket!.write("hello\r\n\r\n"),
})) {
  test(`a call may have been applied, and can be repeated, if the connection ${name}`, async (t) => {
    const peer = await setUp(t, respond);
    await peer.open();
    await peer.open(); // The failure closes this one too.
    const failed = await failureOf(peer.call());
    assert.deepEqual([failed.code, failed.answered, failed.notApplied, mayRepeat(failed, true)], [Code.Unavailable, false, false, true]);
    await peer.expectClosed();
  });
}

test("an error of the server keeps its code, message and headers", async (t) => {
  const header = { "Content-Type": "application/json", "Carillon-Isolated": "true" };
  const peer = await setUp(t, (response) => response.writeHead(503, header).end('{"code":"unavailable","message":"no majority"}'));
  await peer.open();
  const failed = await failureOf(peer.call());
  assert.deepEqual([failed.code, failed.message, failed.answered, isIsolated(failed.cause)], [Code.Unavailable, "no majority", true, true]);
  await peer.expectClosed();
});

test("a proxy's error page is recognized", async (t) => {
  const peer = await setUp(t, (response) => response.writeHead(413, { "Content-Type": "text/html" }).end("<html>"));
  await peer.open();
  assert.ok(isTooLarge(await failureOf(peer.call())));
});

test("a web page is not taken for a response", async (t) => {
  const peer = await setUp(t, (response) => response.writeHead(200, { "Content-Type": "text/html" }).end());
  await peer.open();
  await assert.rejects(peer.call(), /unsupported content type/);
});

test("a response over the limit fails its call", async (t) => {
  const peer = await setUp(t, (response) => response.writeHead(200, proto).end(new Uint8Array(maxBytes + 1)));
  await peer.open();
  await assert.rejects(peer.call(), { code: Code.ResourceExhausted });
  await peer.expectClosed();
});

test("a call fails at its timeout, and not before", async (t) => {
  let hasResponded = false;
  const peer = await setUp(t, (response, request) => hasResponded || ((hasResponded = true), echo(response, request)));
  await peer.open();
  const slow = peer.call();
  peer.advance(timeoutMs - 1);
  await slow;
  const lost = peer.call();
  peer.advance(timeoutMs);
  await assert.rejects(lost, { code: Code.DeadlineExceeded });
  await peer.expectClosed();
});

test("the response to an aborted call never reaches the next one", async (t) => {
  const peer = await setUp(t, (response, request) => request.pipe(response.writeHead(200, proto)));
  await peer.open();
  await peer.call();
  const control = new AbortController();
  const aborted = peer.call(Uint8Array.of(1), control.signal);
  control.abort();
  await assert.rejects(aborted, { code: Code.Canceled });
  await peer.open();
  assert.deepEqual((await peer.call(Uint8Array.of(2))).body, Uint8Array.of(2));
});

for (const [name, value] of Object.entries({ Connection: "close", "Carillon-Isolated": "true" })) {
  test(`a response with "${name}: ${value}" is delivered, and the connection is replaced`, async (t) => {
    const peer = await setUp(t, (response, request) => echo(response.setHeader(name, value), request));
    await peer.open();
    assert.deepEqual((await peer.call(Uint8Array.of(1))).body, Uint8Array.of(1));
    await peer.expectClosed();
    await peer.open();
    assert.equal(peer.sockets.length, 2);
  });
}

for (const [name, end] of Object.entries<(peer: Awaited<ReturnType<typeof setUp>>) => unknown>({
  "it has not been used for 4 s": (peer) => peer.advance(4000),
  "the server closes it": (peer) => peer.sockets[0]!.end(),
  "a proxy announces its timeout": (peer) => peer.sockets[0]!.write("HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n"),
})) {
  test(`an idle connection is replaced when ${name}`, async (t) => {
    const peer = await setUp(t, echo);
    await peer.open();
    await peer.call();
    end(peer);
    await peer.expectClosed();
    await peer.open();
    await peer.call();
  });
}

test("a connection that fails its health check is not used, and is tried again after 10 s", async (t) => {
  let checks = 0;
  const peer = await setUp(t, echo, (response, request) => (++checks === 1 ? response.writeHead(505).end() : echo(response, request)));
  peer.missTwice();
  await peer.expectClosed();
  peer.advance(9999);
  peer.missTwice();
  await peer.expectClosed();
  peer.advance(1);
  await peer.open();
  assert.equal(checks, 2);
});

test("a connection is closed if its health check gets no response", async (t) => {
  const peer = await setUp(t, echo, () => peer.advance(3000));
  peer.missTwice();
  await peer.expectClosed();
});

test("a refused call leaves its connection open", async (t) => {
  const peer = await setUp(t, (response) => response.writeHead(404, { "Content-Type": "application/json" }).end('{"code":"not_found"}'));
  await peer.open();
  await assert.rejects(peer.call(), { code: Code.NotFound });
  await assert.rejects(peer.call(), { code: Code.NotFound });
});

test("concurrent calls take a connection each, and there are at most 16", async (t) => {
  const peer = await setUp(t, echo);
  for (let i = 0; i < 16; i++) {
    await peer.open();
  }
  peer.missTwice();
  const calls = Array.from({ length: 16 }, (_, i) => peer.call(Uint8Array.of(i)));
  assert.equal(peer.pool.trySend(peer.request, undefined), undefined);
  (await Promise.all(calls)).forEach(({ body }, i) => assert.deepEqual(body, Uint8Array.of(i)));
  assert.equal(peer.sockets.length, 16);
});

test("the pool declines a call that is long, large, aborted or for another address", async (t) => {
  const peer = await setUp(t, echo);
  await peer.open();
  const { url } = peer.request;
  const urls = [url.replace("http:", "https:"), url.replace("prefix", "prefixed"), `${url} HTTP/1.1`];
  for (const change of [{ isBrief: false }, { body: new Uint8Array(maxBytes + 1) }, ...urls.map((url) => ({ url }))]) {
    assert.equal(peer.pool.trySend({ ...peer.request, ...change }, undefined), undefined);
  }
  assert.equal(peer.pool.trySend(peer.request, AbortSignal.abort()), undefined);
  await peer.call();
});

test("a connection is not used after the process was suspended", async (t) => {
  const peer = await setUp(t, echo);
  await peer.open();
  peer.advance(4000, true);
  assert.equal(peer.pool.trySend(peer.request, undefined), undefined);
});

test("rare calls open no connection", async (t) => {
  const peer = await setUp(t, echo);
  const connects = t.mock.method(Socket.prototype, "connect").mock;
  for (let i = 0; i < 3; i++) {
    peer.pool.noteMiss(peer.request);
    peer.advance(4000);
  }
  assert.equal(connects.callCount(), 0);
  peer.missTwice();
  assert.equal(connects.callCount(), 1);
});
