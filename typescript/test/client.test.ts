import assert from "node:assert/strict";
import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { ConnectError, createRouterTransport, type Interceptor, type Transport } from "@connectrpc/connect";
import * as node from "@carillon-scheduler/client/node";
import * as web from "@carillon-scheduler/client/web";
import { after, at, Carillon, CarillonError, Code, cron, every } from "@carillon-scheduler/client";
import * as v1 from "@carillon-scheduler/client/v1";
import { JobService, QueueService, RetryHintSchema } from "@carillon-scheduler/client/v1";
import { deadlineAfterTwoTries, useVirtualClock } from "./clock.js";
import { freePort, nodeWith, startServer } from "./server.js";

const server = await startServer("--cors-origin", "https://console.example");

async function failure(call: Promise<unknown>): Promise<CarillonError> {
  try {
    await call;
  } catch (error) {
    assert.ok(error instanceof CarillonError, `${error}`);
    return error;
  }
  assert.fail("the call succeeded");
}

/** Returns interceptors, and the list to which they add the host of each request to some services, which leaves out health checks. */
function recordHosts(services: unknown[] = [JobService]): [Interceptor[], string[]] {
  const hosts: string[] = [];
  const record: Interceptor = (next) => (request) => {
    if (services.includes(request.service)) {
      hosts.push(new URL(request.url).host);
    }
    return next(request);
  };
  return [[record], hosts];
}

for (const [way, carillon] of [
  ["Connect", node.connect(server.address)],
  ["gRPC", node.connect(server.address, { protocol: "grpc" })],
  ["gRPC-web by fetch", web.connect(server.address, { protocol: "grpc-web" })],
] as const) {
  test(`errors say what is wrong: ${way}`, async () => {
    const invalid = await failure(carillon.jobs.createJob({ job: { schedule: after(-1000) } }));
    assert.deepEqual([invalid.code, invalid.answered], [Code.InvalidArgument, true]);
    assert.equal(invalid.violations[0]?.field, "job.schedule.delay");
    assert.match(invalid.violations[0]?.description ?? "", /must be/);

    const job = { id: `errors-${way.replaceAll(" ", "-")}`, schedule: after(60_000) };
    await carillon.jobs.createJob({ job });
    const conflict = await failure(carillon.jobs.createJob({ job: { ...job, queue: "other" } }));
    assert.deepEqual([conflict.code, conflict.fields], [Code.AlreadyExists, ["queue"]]);

    const stale = await failure(carillon.jobs.deleteJob({ id: job.id, expectedVersion: 7n }));
    assert.deepEqual([stale.code, stale.currentVersion], [Code.Aborted, 1n]);

    assert.equal((await failure(carillon.jobs.getJob({ id: "nowhere" }))).code, Code.NotFound);
    carillon.close();
  });
}

test("schedules are made by helpers", async () => {
  const carillon = node.connect(server.address);
  const instant = new Date("2030-01-01T08:00:00Z");
  const schedules = { at: at(instant), every: every(600_000, instant), cron: cron("30 2 * * *", "Europe/Berlin") };
  for (const [id, schedule] of Object.entries(schedules)) {
    const { job } = await carillon.jobs.getJob({ id: (await carillon.jobs.createJob({ job: { id, schedule } })).id });
    assert.equal(job!.schedule!.when.case, id);
  }
  carillon.close();
});

test("an allowed origin may call from a browser, with the headers of both protocols", async () => {
  for (const headers of ["content-type,connect-protocol-version,connect-timeout-ms", "content-type,grpc-timeout,x-grpc-web"]) {
    const answer = await fetch(`http://${server.address}/carillon.v1.JobService/GetJob`, {
      method: "OPTIONS",
      headers: {
        Origin: "https://console.example",
        "Access-Control-Request-Method": "POST",
        "Access-Control-Request-Headers": headers.split(",").sort().join(","),
      },
    });
    assert.equal(answer.headers.get("access-control-allow-origin"), "https://console.example");
    assert.ok(answer.headers.get("access-control-allow-headers")?.includes("content-type"), headers);
  }
});

test("the next address is used when one is unavailable", async () => {
  const dead = `127.0.0.1:${await freePort()}`;
  const [interceptors, hosts] = recordHosts([JobService, v1.ClusterService]);
  for (const carillon of [
    node.connect(`${dead},${server.address}`, { interceptors }),
    web.connect(`${dead},http://${server.address}/`, { interceptors }),
  ]) {
    await carillon.jobs.listJobs({});
    assert.deepEqual(hosts.splice(0), [dead, server.address, server.address]); // The first request to each address checks its version.
    carillon.close();
  }
});

test("a server that is away is given up at the deadline, and the error says that nothing was done", async (t) => {
  const carillon = node.connect(`127.0.0.1:${await freePort()}`, { interceptors: [deadlineAfterTwoTries(t)] });
  const failed = await failure(carillon.jobs.createJob({ job: { schedule: after(0) } }, { timeoutMs: 60_000 }));
  assert.deepEqual([failed.code, failed.notApplied, failed.answered], [Code.Unavailable, true, false]);
});

test("addresses that are none are refused", () => {
  assert.throws(() => node.connect("ftp://somewhere"), /want http or https/);
  assert.throws(() => node.connect("127.0.0.1:port"), /Invalid URL/);
});

test("all of the API is there", async () => {
  const exported = await readFile("src/v1.ts", "utf8");
  for (const file of await readdir("src/gen/carillon/v1")) {
    assert.ok(exported.includes(`./gen/carillon/v1/${file.replace(".ts", ".js")}`), `src/v1.ts has ${file}`);
  }
  const services = Object.values(v1).filter((one) => "kind" in one && one.kind === "service");
  const names = services.map((one) => ("name" in one ? `${one.name}`.replace("Service", "").toLowerCase() : ""));
  const there = Object.keys(node.connect()).map((name) => name.replace(/s$/, ""));
  assert.deepEqual(there.sort(), names.map((name) => name.replace(/s$/, "")).sort());
});

const unavailable = (hint: boolean) =>
  new ConnectError("no leader", Code.Unavailable, { "x-request-id": "r" }, hint ? [{ desc: RetryHintSchema, value: {} }] : []);

/** A node that fails so often, whatever it has done by then. */
function flaky(failures: number, hint: boolean, calls: string[]): Transport {
  const fail = () => {
    if (failures-- > 0) {
      throw unavailable(hint);
    }
  };
  return nodeWith(({ service }) => {
    service(JobService, {
      createJob: (request) => {
        calls.push(request.idempotencyKey);
        fail();
        return { id: "a" };
      },
      updateJob: (request) => {
        calls.push(request.idempotencyKey);
        fail();
        return {};
      },
    });
    service(QueueService, {
      deleteQueue: () => {
        calls.push("delete");
        fail();
        return {};
      },
      updateQueue: () => {
        calls.push("update");
        fail();
        return {};
      },
    });
  });
}

test("a call is repeated under one identity", async () => {
  const calls: string[] = [];
  const carillon = new Carillon([flaky(3, false, calls)]);
  const request = { job: { schedule: after(0) } };
  await carillon.jobs.createJob(request);
  assert.equal(calls.length, 4);
  assert.ok(calls[0] && calls.every((key) => key === calls[0]), `keys ${calls}`);
  await carillon.jobs.createJob({ ...request, idempotencyKey: "mine" });
  assert.equal(calls[4], "mine");
  assert.deepEqual(Object.keys(request), ["job"], "the caller's message is as it was");
});

test("a job without an id or a key gets a time-ordered id, which retries keep", async () => {
  const sent: string[] = [];
  const transport = nodeWith(({ service }) => {
    service(JobService, {
      createJob: ({ job }) => {
        if (sent.push(job!.id) === 1) {
          throw unavailable(false);
        }
        return {};
      },
      batchCreateJobs: ({ items }) => {
        sent.push(...items.map(({ job }) => job!.id));
        return {};
      },
    });
  });
  const { jobs } = new Carillon([transport]);
  const job = {};
  await jobs.createJob({ job });
  await jobs.batchCreateJobs({ items: [{ job }, { job }, { job, idempotencyKey: "k" }, { job: { id: "mine" } }] });
  await jobs.batchCreateJobs({ items: [{ job }], requestId: "r" });
  const [first = "", retry, second = "", third = "", ...others] = sent;
  assert.match(first, /^[0-9A-Za-z]{20}$/);
  assert.ok(first === retry && first < second && second < third, `ids ${sent}`);
  assert.deepEqual(others, ["", "mine", ""]);
});

test("a call without identity is repeated only if nothing was done", async () => {
  const calls: string[] = [];
  assert.equal((await failure(new Carillon([flaky(1, false, calls)]).queues.deleteQueue({}))).code, Code.Unavailable);
  assert.equal(calls.length, 1);
  await new Carillon([flaky(1, true, calls)]).queues.deleteQueue({});
  assert.equal(calls.length, 3);
  await failure(new Carillon([flaky(1, false, calls)]).queues.updateQueue({ expectedVersion: 2n }));
  assert.equal(calls.length, 4);
  await new Carillon([flaky(1, false, calls)]).queues.updateQueue({});
  assert.equal(calls.length, 6);
});

test("retries after overload end with the budget", async (t) => {
  useVirtualClock(t);
  let calls = 0;
  const overloaded = nodeWith(({ service }) =>
    service(JobService, {
      createJob: () => {
        calls++;
        throw new ConnectError("full", Code.ResourceExhausted, undefined, [{ desc: RetryHintSchema, value: {} }]);
      },
    }),
  );
  const carillon = new Carillon([overloaded]);
  const errors = await Promise.all(Array.from({ length: 30 }, () => failure(carillon.jobs.createJob({ job: {} }))));
  assert.ok(errors.every((e) => e.code === Code.ResourceExhausted));
  // Ten retries are saved up; the calls themselves and each second add a few.
  assert.ok(calls >= 40 && calls < 60, `${calls} requests for 30 calls`);
});

test("a wait for a leader does not use the budget", async (t) => {
  useVirtualClock(t);
  for (const notApplied of [true, false]) {
    const carillon = new Carillon([flaky(90, notApplied, [])]);
    await Promise.all(Array.from({ length: 30 }, () => carillon.jobs.createJob({ job: {} })));
  }
});

test("a claim leaves a frozen node before its wait has ended", async (t) => {
  const frozen = createServer((socket) => socket.on("error", () => {}).resume()).listen(0, "127.0.0.1");
  await once(frozen, "listening");
  const carillon = node.connect(`127.0.0.1:${(frozen.address() as AddressInfo).port},${server.address}`);
  t.after(() => {
    carillon.close();
    frozen.close();
  });
  const direct = node.connect(server.address);
  await direct.jobs.createJob({ job: { queue: "frozen", schedule: after(0) } });
  direct.close();
  const { leases } = await carillon.workers.claim({ worker: "w", queues: ["frozen"], wait: { seconds: 60n } }, { timeoutMs: 60_000 });
  assert.equal(leases.length, 1);
});

test("calls return to the first node when it has answered", async (t) => {
  let now = performance.now();
  t.mock.method(performance, "now", () => now);
  const calls: string[] = [];
  let away = true;
  const nodes = ["a", "b"].map((name) =>
    createRouterTransport(({ service }) => {
      const answer = (call: string) => () => {
        calls.push(`${name} ${call}`);
        if (name === "a" && away) {
          throw new ConnectError("away", Code.Unavailable);
        }
        return {};
      };
      service(v1.ClusterService, { getCluster: answer("call"), getClock: answer("look") });
    }),
  );
  const carillon = new Carillon(nodes);
  const callAfter = async (ms: number) => {
    now += ms;
    await carillon.cluster.getCluster({});
    await setImmediate();
    return calls.splice(0).sort();
  };
  assert.deepEqual(await callAfter(0), ["a call", "b call"]);
  assert.deepEqual(await callAfter(30_000), ["a look", "b call"]);
  away = false;
  assert.deepEqual(await callAfter(29_000), ["b call"]);
  assert.deepEqual(await callAfter(2000), ["a look", "b call"]);
  assert.deepEqual(await callAfter(0), ["a call"]);
});

test("a message that cannot be sent is refused at once", async () => {
  const carillon = node.connect(server.address);
  const job = { schedule: after(0), priority: "high" as unknown as number };
  const failed = await failure(carillon.jobs.createJob({ job }));
  assert.deepEqual([failed.code, failed.notApplied], [Code.InvalidArgument, true]);
  carillon.close();
});

test("a message that is too large is refused at once", async () => {
  const [interceptors, hosts] = recordHosts();
  for (const [carillon, code] of [
    [node.connect(server.address, { interceptors }), Code.ResourceExhausted],
    [web.connect(server.address, { interceptors }), Code.InvalidArgument],
  ] as const) {
    const failed = await failure(carillon.jobs.createJob({ job: { schedule: after(0), payload: new Uint8Array(2 << 20) } }));
    assert.equal(failed.code, code);
    assert.equal(hosts.splice(0).length, 1, "it was not repeated");
    carillon.close();
  }
});

test("an aborted call ends with the reason", async () => {
  const carillon = node.connect(server.address);
  const abort = new AbortController();
  const waiting = carillon.workers.claim({ worker: "w", queues: ["none"], wait: { seconds: 30n } }, { signal: abort.signal });
  abort.abort("enough");
  const failed = await failure(waiting);
  assert.deepEqual([failed.code, failed.cause], [Code.Canceled, "enough"]);
  carillon.close();
});

for (const [way, connect] of [["Node.js", node.connect], ["fetch", web.connect]] as const) {
  test(`closing ends a call that waits: ${way}`, async () => {
    const carillon = connect(server.address);
    const waiting = failure(carillon.workers.claim({ worker: "w", queues: ["none"], wait: { seconds: 30n } }));
    await carillon.jobs.listJobs({});
    carillon.close();
    const failed = await waiting;
    assert.deepEqual([failed.code, failed.message], [Code.Canceled, "the client was closed"]);
  });
}

test("a timeout of 0 is none", async () => {
  const calls: string[] = [];
  await new Carillon([flaky(2, false, calls)]).jobs.createJob({ job: { schedule: after(0) } }, { timeoutMs: 0 });
  assert.equal(calls.length, 3);
});
