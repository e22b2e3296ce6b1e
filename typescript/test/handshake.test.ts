import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { test } from "node:test";
import { connect } from "@carillon-scheduler/client/node";

test("a stalled handshake that no call waits for is dropped, so that the process can exit", { timeout: 30_000 }, async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const carillon = connect(`https://127.0.0.1:${(server.address() as AddressInfo).port}`);
  t.after(() => (carillon.close(), server.close()));
  const stop = new AbortController();
  const call = carillon.cluster.getCluster({}, { signal: stop.signal });
  const [socket] = (await once(server, "connection")) as [Socket];
  stop.abort();
  await assert.rejects(call);
  await once(socket.resume(), "close");
});
