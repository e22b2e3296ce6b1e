import assert from "node:assert/strict";
import { test } from "node:test";
import { Carillon, Code, cron, every, Kind, syncSchedules } from "@carillon-scheduler/client";
import { createConnectTransport } from "@connectrpc/connect-node";
import { startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;
const hourly = new Kind("report").job(undefined, { schedule: every(3_600_000) });

function sync(tenant: string, version: number, ids: string, via = client): Promise<boolean> {
  return syncSchedules(via, "shop", Object.fromEntries(ids.split("").map((id) => [id, hourly])), { version, tenant, onWarning() {} });
}

/** Returns the jobs of all sets, each as its id and its set's version. */
async function stored(tenant: string): Promise<string> {
  const { jobs } = await client.jobs.listJobs({ tenant, label: ["carillon/schedule-set"] });
  return jobs.map(({ id, labels }) => `${id}${labels["carillon/schedule-version"]}`).sort().join(" ");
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

function intercepted(before: () => unknown): Carillon {
  const transport = createConnectTransport({
    baseUrl: `http://${server.address}`,
    httpVersion: "1.1",
    interceptors: [
      (next) => async (request) => {
        if (request.service.name === "JobService") {
          await before();
        }
        return next(request);
      },
    ],
  });
  return new Carillon([transport]);
}

test("the newer version wins wherever a sync stalls", async () => {
  const declared = { 2: "xcab", 3: "acd" };
  for (const [stalled, other] of [[2, 3], [3, 2]] as const) {
    for (let position = 1; ; position++) {
      const tenant = `version-${stalled}-call-${position}`;
      let calls = 0;
      await sync(tenant, 1, "abd");
      const slow = intercepted(() => ++calls === position && sync(tenant, other, declared[other]));
      await sync(tenant, stalled, declared[stalled], slow).finally(() => slow.close());
      if (calls < position && position > 1) {
        break;
      }
      assert.equal(await stored(tenant), "a3 c3 d3", tenant);
    }
  }
});
