import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { sleep } from "../src/time.js";

test("sleeps on one signal share a listener, and all end when it is aborted", async () => {
  const stop = new AbortController();
  const sleeps = Array.from({ length: 20 }, () => sleep(60_000, stop.signal));
  assert.equal(await sleep(1, stop.signal), true);
  const listeners = getEventListeners(stop.signal, "abort").length;
  stop.abort();
  assert.equal(listeners, 1);
  assert.deepEqual(new Set(await Promise.all(sleeps)), new Set([false]));
  assert.equal(getEventListeners(stop.signal, "abort").length, 0);
});
