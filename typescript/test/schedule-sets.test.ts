import assert from "node:assert/strict";
import { test } from "node:test";
import { Carillon, Code, cron, every, Kind, syncSchedules } from "@carillon-scheduler/client";
import { JobService } from "@carillon-scheduler/client/v1";
import { ConnectError } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { nodeWith, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;
const hourly = new Kind("report").job(undefined, { schedule: every(3_600_000) });

function sync(tenant: string, version: number, ids: string, via = client): Promise<boolean> {
  return syncSchedules(via, "shop", Object.fromEntries(ids.split("").map((id) => [id, hourly])), { version, tenant, onWarning() {} });
}

/** Returns the jobs of all sets, each as its id and its set's version. */
async function stored(tenant: string): Promise<string> {
  const { jobs } = await client.jobs.listJobs({ tenant, label: ["carillon/schedule-set"] });
  return jobs
    .map(({ id, labels }) => `${id}${labels["carillon/schedule-version"]}`)
    .sort()
    .join(" ");
}

test("an old version changes nothing until the marker is deleted", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  await client.jobs.putJob({ id: "a", job: hourly });
  await sync("", 9, "ab");
  assert.equal(await stored(""), "a9 b9");
  assert.equal(await sync("", 10, ""), true);
  assert.equal(await syncSchedules(client, "shop", { a: hourly }, { version: 9 }), false);
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /version 9 was ignored/);
  assert.equal(await stored(""), "");
  await client.jobs.deleteJob({ id: "carillon.schedules.shop" });
  await sync("", 9, "ab");
  assert.equal(await stored(""), "a9 b9");
});

test("an invalid set changes nothing", async () => {
  const tenant = "invalid";
  await syncSchedules(client, "blog", { y: hourly }, { version: 2 ** 53 - 1, tenant });
  await sync(tenant, 1, "a");
  await assert.rejects(sync(tenant, 2, "by"), { code: Code.AlreadyExists, message: /belongs to schedule set blog/ });
  for (const version of [0, 1.5, NaN, 2 ** 53]) {
    await assert.rejects(sync(tenant, version, "b"), RangeError);
  }
  for (const wrong of [{}, { schedule: cron("61 * * * *") }, { ...hourly, tenant: "other" }]) {
    await assert.rejects(syncSchedules(client, "shop", { b: hourly, wrong }, { version: 2, tenant }), /wrong/);
  }
  await assert.rejects(syncSchedules(client, "shop", new Map([["a", hourly]]) as never, { version: 2, tenant }), TypeError);
  assert.equal(await stored(tenant), "a1 y9007199254740991");
});

/** Returns a client whose requests first pass through `before`, which may throw. */
function intercepted(before: (message: unknown) => void): Carillon {
  const transport = createConnectTransport({
    baseUrl: `http://${server.address}`,
    httpVersion: "1.1",
    interceptors: [
      (next) => (request) => {
        before(request.message);
        return next(request);
      },
    ],
  });
  return new Carillon([transport]);
}

test("a large set takes few requests", async (t) => {
  let requests = 0;
  const counted = intercepted(() => requests++);
  t.after(() => counted.close());
  const many = Object.fromEntries(Array.from({ length: 2000 }, (_, i) => [`job-${i}`, hourly]));
  for (const [version, jobs] of [
    [1, many],
    [1, many],
    [2, { a: hourly }],
  ] as const) {
    requests = 0;
    await syncSchedules(counted, "shop", jobs, { version, tenant: "large" });
    assert.ok(requests <= 10, `${requests} requests`);
  }
  assert.equal(await stored("large"), "a2");
});

test("a set that is too large for a proxy is sent in parts", async (t) => {
  const limited = intercepted((message) => {
    if (((message as { jobs?: unknown[] }).jobs?.length ?? 0) > 2) {
      throw new ConnectError("HTTP 413");
    }
  });
  t.after(() => limited.close());
  await sync("parts", 1, "abcde", limited);
  await assert.rejects(sync("parts", 2, "abcx ", limited), { code: Code.InvalidArgument });
  assert.equal(await stored("parts"), "a1 b1 c1 d1 e1");
  await sync("parts", 2, "abcx", limited);
  assert.equal(await stored("parts"), "a2 b2 c2 x2");
});

test("a sync continues from its resume token", async (t) => {
  const received: string[] = [];
  const tokens = ["first", "second"];
  const node = nodeWith((router) =>
    router.service(JobService, {
      syncSchedules({ jobs, resumeToken }) {
        received.push(`${jobs.length} ${resumeToken}`);
        return { resumeToken: tokens.shift() ?? "" };
      },
    }),
  );
  const resumed = new Carillon([node]);
  t.after(() => resumed.close());
  assert.equal(await sync("", 1, "ab", resumed), true);
  assert.deepEqual(received, ["2 ", "2 first", "2 second"]);
});
