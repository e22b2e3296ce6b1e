// Exchanges through the lease thread, behind an HTTP/2 proxy that spoils the first response.
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import { Code, connect } from "@carillon-scheduler/client/node";
import { Queue } from "./queue.js";
import { startVirtualServer } from "./server.js";

const server = await startVirtualServer();

const respond = (status: number, type: string, body: string) => (stream: http2.ServerHttp2Stream) => {
  stream.respond({ ":status": status, "content-type": type });
  stream.end(body);
};
const faults: [string, Code, (stream: http2.ServerHttp2Stream) => void][] = [
  ["an error", Code.ResourceExhausted, respond(429, "application/json", '{"code":"resource_exhausted"}')],
  ["an error page", Code.Unavailable, respond(502, "text/html", "<html>")],
  ["a malformed message", Code.Internal, respond(200, "application/proto", "\x12\x7f")],
  // Connect reports these as cancellations, as it does for any call. The client treats that as a broken connection.
  ["a reset", Code.Canceled, (stream) => stream.close(http2.constants.NGHTTP2_CANCEL)],
  ["a lost connection", Code.Canceled, (stream) => stream.session!.destroy()],
];

for (const [name, code, spoil] of faults) {
  test(`every job runs once after ${name}`, async (t) => {
    const upstream = http2.connect(`http://${server.address}`);
    let exchanges = 0;
    const proxy = http2.createServer().on("stream", (stream: http2.ServerHttp2Stream, headers) => {
      const request = stream.on("error", () => {}).pipe(upstream.request(headers).on("error", () => {}));
      stream.on("close", () => request.close(http2.constants.NGHTTP2_CANCEL));
      request.on("response", (response) => {
        if (headers[":path"]!.endsWith("/Exchange") && ++exchanges === 1) {
          request.resume().on("end", () => spoil(stream));
        } else if (!stream.closed) {
          stream.respond(response);
          request.pipe(stream);
        }
      });
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    const codes: Code[] = [];
    const record: Interceptor = (next) => (request) => next(request).catch((error: ConnectError) => (codes.push(error.code), Promise.reject(error)));
    const client = connect(address, { interceptors: [record] });
    const q = new Queue(t, server);
    const ids = await Promise.all(Array.from({ length: 10 }, () => q.add("any")));
    const ran: string[] = [];
    void new Queue(t, { address, client }).work(({ id }) => void ran.push(id), { queues: [q.name], concurrency: 1 });
    t.after(() => (client.close(), upstream.destroy(), proxy.close()));
    for (const id of ids) {
      await q.reaches(id, "SUCCEEDED");
    }
    assert.deepEqual([ran.sort(), codes], [ids.sort(), [code]]);
  });
}
