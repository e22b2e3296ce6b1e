// Which calls the client repeats, and to which servers it sends them.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { format } from "node:util";
import { create } from "@bufbuild/protobuf";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { Carillon, Code, durationFromMs, Worker } from "@carillon-scheduler/client";
import type { CompleteRequest } from "@carillon-scheduler/client/v1";
import { useVirtualClock } from "./clock.js";
import { quiet } from "./server.js";

const down = -1;

/** Nodes in memory with the given API revisions. */
function cluster(t: TestContext, revisions: number[]) {
  useVirtualClock(t);
  const seen = { nodes: [] as number[], request: {} as object, probes: 0, loseResponses: 0, leases: [] as object[] };
  const transport = (node: number): Transport => ({
    stream: () => assert.fail("the API has no streams"),
    async unary(method, _signal, _timeoutMs, _header, request) {
      const revision = await Promise.resolve(revisions[node]!);
      if (revision === down) {
        throw new ConnectError("no", Code.Unavailable);
      }
      seen.probes += Number(method.name === "GetClock");
      if (!["GetClock", "Check"].includes(method.name)) {
        seen.nodes.push(node);
        seen.request = request;
        if (seen.loseResponses-- > 0) {
          throw new ConnectError("lost", Code.Unavailable);
        }
      }
      await sleep(method.name === "Claim" ? 100 : 0);
      const leases = method.name === "Claim" ? seen.leases.splice(0) : [];
      const message = create(method.output, { apiRevision: revision, leases, results: [{}] } as never);
      return { stream: false, service: method.parent, method, header: new Headers(), trailer: new Headers(), message };
    },
  });
  const c = new Carillon(revisions.map((_, node) => transport(node)));
  t.after(() => c.close());
  return { c, seen };
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const tooOld = { code: Code.FailedPrecondition, notApplied: true, message: /the server is older than 0.6.0, and must be upgraded first/ };

test("a call whose response is lost is retried only if the protos say that this is safe", async (t) => {
  const { c, seen } = cluster(t, [6]);
  for (const [tries, call] of [
    [2, () => c.backlog.groupDeadLetters({})],
    [2, () => c.repairs.applyRepair({})],
    [2, () => c.splits.splitShard({ shard: 1 })],
    [2, () => c.splits.updateAutoSplit({ enabled: true })],
    [2, () => c.regions.switchOver({ to: "us" })],
    [2, () => c.jobs.triggerJob({})],
    [2, () => c.access.createToken({})],
    [2, () => c.queues.updateQueue({})],
    [1, () => c.queues.updateQueue({ expectedVersion: 1n })],
    [2, () => c.pauses.createPauseRule({ rule: { id: "r" } })],
    [1, () => c.pauses.createPauseRule({ rule: {} })],
    [2, () => c.cluster.advanceClock({ goal: { case: "to", value: {} } })],
    [1, () => c.cluster.advanceClock({ goal: { case: "by", value: {} } })],
    [1, () => c.queues.deleteQueue({})],
  ] as const) {
    Object.assign(seen, { nodes: [], loseResponses: 1 });
    await call().catch(() => {});
    assert.equal(seen.nodes.length, tries, String(call));
  }
});

test("the id of a backfill to cancel is not made up", async (t) => {
  const { c, seen } = cluster(t, [6]);
  await c.jobs.cancelBackfill({ id: "job" });
  assert.equal((seen.request as { backfillId: string }).backfillId, "");
});

test("a server before 0.6.0 gets only the calls of ClusterService, until it is upgraded", async (t) => {
  const revisions = [5];
  const { c, seen } = cluster(t, revisions);
  await assert.rejects(c.jobs.createJob({ job: {} }), tooOld);
  await assert.rejects(c.jobs.getJob({}), tooOld);
  assert.deepEqual([seen.probes, seen.nodes], [1, []]);
  await c.cluster.getCluster({});

  revisions[0] = 6;
  await sleep(1100);
  await c.jobs.getJob({});
  assert.deepEqual(seen.nodes, [0, 0]);
});

test("an address is checked once, and again after it was unavailable", async (t) => {
  const revisions = [7];
  const { c, seen } = cluster(t, revisions);
  await Promise.all([c.jobs.getJob({}), c.jobs.getJob({})]);
  await sleep(120_000);
  await c.jobs.getJob({});
  assert.equal(seen.probes, 1);

  revisions[0] = 5;
  seen.loseResponses = 1;
  await assert.rejects(c.jobs.createJob({ job: {} }), { ...tooOld, notApplied: false });
  assert.equal(seen.nodes.length, 4);
});

test("a request goes to another address if the first is too old", async (t) => {
  const { c, seen } = cluster(t, [5, down, 0, 6]);
  await c.jobs.getJob({});
  assert.deepEqual(seen.nodes, [3]);
});

test("a worker says that its server is too old, and works after the upgrade", async (t) => {
  const revisions = [down];
  const { c, seen } = cluster(t, revisions);
  const warnings: string[] = [];
  const logger = { ...quiet, warn: (...args: unknown[]) => warnings.push(format(...args)) };
  const worker = new Worker(c, { queues: ["q"], logger }, () => {});
  const stop = new AbortController();
  const running = worker.run(stop.signal);
  await sleep(5000);
  revisions[0] = 5;
  await sleep(60_000);
  assert.match(worker.healthProblem()!, tooOld.message);
  const lines = warnings.filter((warning) => tooOld.message.test(warning)).flatMap((warning) => warning.split("\n"));
  assert.equal(lines.length, 1, lines.join("\n"));
  assert.deepEqual(seen.nodes, []);

  revisions[0] = 6;
  await sleep(5000);
  assert.equal(worker.healthProblem(), undefined);
  assert.notDeepEqual(seen.nodes, []);
  stop.abort();
  await running;
});

test("an outcome waits for a server that is new enough", async (t) => {
  const revisions = [6];
  const { c, seen } = cluster(t, revisions);
  seen.leases.push({ executionId: "e", leaseToken: "t", leaseLength: durationFromMs(600_000) });
  const stop = new AbortController();
  const running = new Worker(c, { queues: ["q"], concurrency: 1, graceMs: 60_000, logger: quiet }, () => {
    stop.abort();
    revisions[0] = 5;
    seen.loseResponses = 1;
  }).run(stop.signal);
  await sleep(20_000);
  seen.request = {};
  revisions[0] = 6;
  await running;
  assert.equal((seen.request as CompleteRequest).items[0]!.outcome.case, "succeeded");
});
