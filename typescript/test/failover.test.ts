// Failover between three nodes in memory, on a virtual clock.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { Carillon, CarillonError, Code, durationFromMs, UnauthenticatedError, Worker } from "@carillon-scheduler/client";
import { HeartbeatStatus, RetryHintSchema } from "@carillon-scheduler/client/v1";
import { useVirtualClock } from "./clock.js";
import { currentRevision, eventually } from "./server.js";

/** Returns the response to a method, and may set its headers. */
type Node = (method: string, header: Headers) => object | Promise<object>;

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const silent = () => new Promise<object>(() => {});
const isProbe = (method: string) => method === "GetClock" || method === "Check";
const isolated: Node = (method, header) => {
  header.set("Carillon-Isolated", "true");
  return isProbe(method) ? {} : Promise.reject(new ConnectError("isolated", Code.Unavailable, header));
};
const failingItems: Node = (method) => {
  const error = { code: "unavailable" };
  if (method === "Heartbeat" || method === "Complete") {
    return sleep(2000).then(() => ({ results: [{ error, result: { case: "error", value: error } }] }));
  }
  return isProbe(method) ? {} : silent();
};
/** A node whose health check reports NOT_SERVING. */
const degraded: Node = (method, header) => (method === "Check" ? { value: 2 } : failingItems(method, header));

function cluster(t: TestContext, first: Node, others: Node, spread = true): Carillon {
  useVirtualClock(t);
  const transport = (node: Node): Transport => ({
    stream: () => assert.fail("the API has no streams"),
    async unary(method, signal, timeoutMs) {
      const header = new Headers();
      const ended = new Promise((_, reject) => {
        signal?.addEventListener("abort", () => reject(new ConnectError("aborted", Code.Canceled)));
        setTimeout(() => reject(new ConnectError("timeout", Code.DeadlineExceeded)), timeoutMs);
      });
      const response = (await Promise.race([node(method.name, header), ended])) as object;
      const message = create(method.output, { ...currentRevision, ...response } as never);
      return { stream: false, service: method.parent, method, header, trailer: new Headers(), message };
    },
  });
  const carillon = new Carillon([first, others, others].map(transport), undefined, undefined, spread);
  t.after(() => carillon.close());
  return carillon;
}

for (const [name, fault] of Object.entries<Node>({ silent, isolated, degraded, failingItems })) {
  for (const takesMs of [1000, 20_000]) {
    test(`a worker that is busy for ${takesMs} ms leaves a node that cannot serve: ${name}`, async (t) => {
      const leases = [{ executionId: "e", leaseToken: "t", leaseLength: durationFromMs(9000) }];
      const reports = [0];
      let completed = false;
      const healthy: Node = (method) => {
        if (method === "Heartbeat" || method === "Complete") {
          reports.push(performance.now());
          completed ||= method === "Complete";
        }
        return { results: [{ status: HeartbeatStatus.OK }] };
      };
      const first: Node = (method, header) =>
        leases.length === 0 ? fault(method, header) : isProbe(method) ? {} : { leases: leases.splice(0) };
      const carillon = cluster(t, first, healthy);
      const stop = new AbortController();
      const config = { queues: ["q"], concurrency: 1, logger: { info() {}, warn() {}, error() {} } };
      await new Worker(carillon, config, () => sleep(takesMs).then(() => stop.abort())).run(stop.signal);
      assert.ok(completed && reports.slice(1).every((at, i) => at - reports[i]! < 9000), `reports at ${reports.join()}`);
    });
  }
}

for (const [name, fault] of Object.entries<Node>({ silent, isolated, degraded })) {
  test(`a long poll moves to another node within three seconds: ${name}`, async (t) => {
    const cutAt = 2000;
    const first: Node = (method, header) => (performance.now() >= cutAt ? fault(method, header) : isProbe(method) ? {} : silent());
    await cluster(t, first, () => ({ finished: true, execution: {} })).waitForJob("job");
    assert.ok(performance.now() >= cutAt && performance.now() < cutAt + 3000, `at ${performance.now()}`);
  });
}

test("calls do not return to an isolated node, even during an election", async (t) => {
  let calls = 0;
  const carillon = cluster(
    t,
    (method, header) => ((calls += isProbe(method) ? 0 : 1), isolated(method, header)),
    () => (performance.now() < 200 ? Promise.reject(new ConnectError("no leader", Code.Unavailable, { "x-request-id": "r" })) : {}),
  );
  for (let i = 0; i < 8; i++) {
    await carillon.cluster.getCluster({});
    await sleep(5000);
  }
  assert.equal(calls, 1);
});

/** A node that sends a leader hint, and records the methods that it serves. */
const hinting = (hint: () => string, served: string[]): Node => (method, header) => {
  header.set("Carillon-Leader", hint());
  served.push(method);
  return {};
};

test("calls move to the leader, stay there, and follow it back", async (t) => {
  const first: string[] = [];
  let firstLeads = false;
  const carillon = cluster(t, hinting(() => (firstLeads ? "self" : "other"), first), hinting(() => (firstLeads ? "other" : "self"), []));
  for (const want of [1, 10]) {
    for (let i = 0; i < 10; i++) {
      await carillon.jobs.getJob({});
      await sleep(5000);
    }
    assert.equal(first.filter((method) => method === "GetJob").length, want);
    firstLeads = true;
  }
});

test("the first long poll goes to the leader", async (t) => {
  const first: string[] = [];
  await cluster(t, hinting(() => "other", first), hinting(() => "self", [])).workers.claim({ wait: durationFromMs(1000) });
  assert.deepEqual(first, ["Check"]);
});

test("an isolated leader is not followed, and searches become rare", async (t) => {
  const first: string[] = [];
  const deposed: Node = (method, header) => (header.set("Carillon-Leader", "self"), isolated(method, header));
  const carillon = cluster(t, hinting(() => "other", first), deposed);
  for (let i = 0; i < 50; i++) {
    await carillon.jobs.getJob({});
    await sleep(500);
  }
  assert.equal(first.filter((method) => method === "Check").length, 5);
});

test("searches become rare behind a proxy that refuses health checks", async (t) => {
  let checks = 0;
  const proxy: Node = (method, header) =>
    method === "Check" ? (checks++, Promise.reject(new ConnectError("not found", Code.Unimplemented))) : hinting(() => "other", [])(method, header);
  const carillon = cluster(t, proxy, proxy);
  for (let i = 0; i < 50; i++) {
    await carillon.jobs.getJob({});
    await sleep(500);
  }
  assert.equal(checks, 5);
});

/** A node of a cluster with several leaders. It has a name if it leads shards, and its claims return one job and name a home. */
const sharing = (name: string, served: string[], home = () => ""): Node => async (method, header) => {
  header.set("Carillon-Leader", "none");
  header.set("Carillon-Home", method === "Check" ? name : method === "Claim" ? home() : "");
  served.push(method);
  await sleep(method === "Claim" ? 100 : 0);
  return { leases: [{ executionId: "e", leaseToken: "t", leaseLength: durationFromMs(9000) }], results: [{}] };
};

for (const [name, spread, want] of [["b", true, 2], ["b", false, 10], ["", true, 10]] as const) {
  test(`the first address gets ${want} of 10 calls if another is named "${name}" and spread is ${spread}`, async (t) => {
    const first: string[] = [];
    const carillon = cluster(t, sharing("", first), sharing(name, []), spread);
    for (let i = 0; i < 10; i++) {
      await carillon.jobs.getJob({});
      await sleep(5000);
    }
    assert.equal(first.filter((method) => method === "GetJob").length, want);
  });
}

test("closing a client ends its search for a node", async (t) => {
  let checks = 0;
  const node: Node = (method, header) => (method === "Check" ? (checks++, silent()) : sharing("", [])(method, header));
  const carillon = cluster(t, node, node);
  await sleep(1000);
  await carillon.jobs.getJob({});
  carillon.close();
  await sleep(3000);
  assert.equal(checks, 1);
});

const homeless = sharing("b", []);
for (const [name, fault] of Object.entries<Node>({ silent, isolated, degraded, homeless })) {
  test(`only a worker goes to its home, and it leaves within three seconds: ${name}`, async (t) => {
    const first: string[] = [];
    const second: string[] = [];
    let home = sharing("b", second, () => "a node without an address");
    const withoutHint = (node: Node): Node => (method, header) => Promise.resolve(node(method, header)).finally(() => header.delete("Carillon-Leader"));
    const carillon = cluster(t, withoutHint(sharing("a", first, () => "b")), withoutHint((method, header) => home(method, header)));
    const stop = new AbortController();
    const config = { queues: ["q"], concurrency: 1, logger: { info() {}, warn() {}, error() {} } };
    const running = new Worker(carillon, config, () => {}).run(stop.signal);
    try {
      await sleep(1000);
      first.length = 0;
      await carillon.jobs.getJob({});
      await sleep(1000);
      assert.deepEqual(first.filter((method) => method !== "Check"), ["GetJob"]);
      assert.ok(second.includes("Claim") && second.includes("Complete"));
      home = fault;
      await sleep(3000);
      assert.ok(first.includes("Claim"));
    } finally {
      stop.abort();
      await running;
    }
  });
}

test("an isolated node is used if there is no other", async (t) => {
  const carillon = cluster(t, isolated, silent);
  await carillon.cluster.getClock({});
  await eventually(() => performance.now() > 3000, () => "the other nodes were probed");
  await carillon.cluster.getClock({}, { timeoutMs: 100 });
});

test("a probe that was never sent for lack of a token does not make a node healthy", async (t) => {
  let calls = 0;
  const first: Node = (method) => {
    calls += isProbe(method) ? 0 : 1;
    return Promise.reject(isProbe(method) ? new UnauthenticatedError("the token function failed") : new ConnectError("down", Code.Unavailable));
  };
  const carillon = cluster(t, first, () => ({}));
  for (const ms of [31_000, 100, 0]) {
    await carillon.cluster.getCluster({});
    await sleep(ms);
  }
  assert.equal(calls, 1);
});

for (const ambiguous of [true, false]) {
  for (const of of ["call", "item"]) {
    test(`notApplied covers every try: ${of}, ambiguous: ${ambiguous}`, async (t) => {
      const retryAfter = durationFromMs(60_000);
      const fail = (hint: boolean) =>
        Promise.reject(new ConnectError("no leader", Code.Unavailable, {}, hint ? [{ desc: RetryHintSchema, value: { retryAfter } }] : []));
      const results = [{ result: { case: "error", value: { code: "unavailable", retryAfter } } }];
      const carillon = cluster(
        t,
        (method) => (isProbe(method) ? {} : fail(!ambiguous)),
        (method) => (isProbe(method) ? {} : of === "call" ? fail(true) : { results }),
      );
      const failed = await carillon.jobs.batchCreateJobs({ items: [{}] }).then(
        ({ results: [item] }) => (item?.result.case === "error" ? CarillonError.fromItem(item.result.value) : assert.fail("no error")),
        (thrown) => CarillonError.from(thrown),
      );
      assert.deepEqual([failed.notApplied, failed.retryAfterMs], [!ambiguous, 60_000]);
    });
  }
}

for (const [succeeds, leaseMs, delayMs] of [[true, 3000, 875], [true, 600_000, 1000], [false, 3000, 30_000], [false, 120_000, 40_000]] as const) {
  test(`an unconfirmed checkpoint delays a ${succeeds ? "success" : "failure"} by ${delayMs} ms`, async (t) => {
    const leases = [{ executionId: "e", leaseToken: "t", leaseLength: durationFromMs(leaseMs) }];
    let completedAt = Infinity;
    const node: Node = (method) => {
      if (method === "Complete") {
        completedAt = performance.now();
      }
      return method === "Heartbeat" ? silent() : isProbe(method) ? {} : { leases: leases.splice(0), results: [{}] };
    };
    const stop = new AbortController();
    const config = { queues: ["q"], concurrency: 1, graceMs: 50_000, logger: { info() {}, warn() {}, error() {} } };
    await new Worker(cluster(t, node, node), config, (e) => {
      e.setProgress("last");
      stop.abort();
      assert.ok(succeeds);
    }).run(stop.signal);
    assert.ok(Math.abs(completedAt - delayMs) < 100, `completed at ${completedAt}`);
  });
}
