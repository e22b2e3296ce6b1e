// What the client takes from the proto files: safe retries, and the fields that an older server would ignore.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { Carillon, Code } from "@carillon-scheduler/client";
import { CronDialect, DeadReason } from "@carillon-scheduler/client/v1";
import { useVirtualClock } from "./clock.js";

/** Nodes in memory with the given revisions, as a browser sees them: without headers. A node with revision 0 is down. */
function cluster(t: TestContext, revisions: number[]) {
  useVirtualClock(t);
  const seen = { nodes: [] as number[], request: {} as object, probes: 0, loseResponses: 0 };
  const transport = (node: number): Transport => ({
    stream: () => assert.fail("the API has no streams"),
    async unary(method, _signal, _timeoutMs, _header, request) {
      const revision = await Promise.resolve(revisions[node]!);
      if (revision === 0 || (revision === 1 && method.name === "WhoAmI")) {
        throw new ConnectError("no", revision === 0 ? Code.Unavailable : Code.Unimplemented);
      }
      seen.probes += Number(method.name === "GetClock");
      if (!["GetClock", "WhoAmI", "Check"].includes(method.name)) {
        seen.nodes.push(node);
        seen.request = request;
        if (seen.loseResponses-- > 0) {
          throw new ConnectError("lost", Code.Unavailable);
        }
      }
      const message = create(method.output, { apiRevision: revision > 2 ? revision : 0 } as never);
      return { stream: false, service: method.parent, method, header: new Headers(), trailer: new Headers(), message };
    },
  });
  const c = new Carillon(revisions.map((_, node) => transport(node)));
  t.after(() => c.close());
  return { c, seen };
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const tooOld = (field: string, have = 1) => ({
  code: Code.FailedPrecondition,
  notApplied: true,
  message: `the server is too old to support ${field} (it has API revision ${have}, and this needs ${have + 1}); upgrade the server first`,
});

test("a call whose response is lost is retried only if the protos say that this is safe", async (t) => {
  const { c, seen } = cluster(t, [3]);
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
  const { c, seen } = cluster(t, [3]);
  await c.jobs.cancelBackfill({ id: "job" });
  assert.equal((seen.request as { backfillId: string }).backfillId, "");
});

test("what the server would ignore is refused by name, and hints are sent", async (t) => {
  const { c, seen } = cluster(t, [1]);
  const cron = (dialect: CronDialect) => c.schedules.previewSchedule({ schedule: { when: { case: "cron", value: { dialect } } } });
  await cron(CronDialect.STANDARD);
  await c.workers.claim({ maxBytes: 1 });
  await c.jobs.getJob({ maxStaleness: {} });
  await c.jobs.updateJob({ job: { strictOverlap: false }, updateMask: { paths: ["retry", "labels.a"] } });
  assert.equal(seen.probes, 0);
  for (const [field, call] of Object.entries({
    label: () => c.executions.listExecutions({ label: ["team"] }),
    "dead_reason = DEAD_REASON_RESTORED": () => c.executions.listExecutions({ deadReason: DeadReason.RESTORED }),
    "schedule.cron.dialect = CRON_DIALECT_QUARTZ": () => cron(CronDialect.QUARTZ),
    "items[1].job.payload_text": () => c.jobs.batchCreateJobs({ items: [{}, { job: { payloadText: "" } }] }),
    "retry.maxElapsed in update_mask": () => c.jobs.updateJob({ updateMask: { paths: ["retry.maxElapsed"] } }),
    max_staleness: () => c.jobs.getJob({ stale: true, maxStaleness: {} }),
  })) {
    await assert.rejects(call, tooOld(field));
  }
  assert.equal(seen.nodes.length, 4);
});

test("a request goes only to nodes that understand it", async (t) => {
  const revisions = [2, 1];
  const { c, seen } = cluster(t, revisions);
  const list = () => c.executions.listExecutions({ label: ["team"] });
  const put = () => c.access.putBinding({ binding: { jwt: {} } });
  await Promise.all([list(), list()]);
  assert.equal(seen.probes, 1);
  await assert.rejects(put, tooOld("binding.jwt", 2));

  revisions[1] = 3;
  await sleep(1100);
  await put();

  revisions[1] = 1;
  revisions[0] = 0;
  await sleep(61_000);
  await assert.rejects(list, tooOld("label"));
  assert.deepEqual(seen.nodes, [0, 0, 1]);
});
