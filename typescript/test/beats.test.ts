// Heartbeats, against a server that answers as each test says.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { ConnectError, type ServiceImpl } from "@connectrpc/connect";
import { Carillon, Code, durationFromMs, Worker, type Execution, type Handler } from "@carillon-scheduler/client";
import { HeartbeatStatus, WorkerService } from "@carillon-scheduler/client/v1";
import { useVirtualClock } from "./clock.js";
import { eventually, nodeWith, quiet } from "./server.js";

type Methods = ServiceImpl<typeof WorkerService>;

const hourMs = 3_600_000;

const lease = (executionId: string, ms: number) => ({ executionId, leaseToken: "t", leaseLength: durationFromMs(ms) });
const complete: Methods["complete"] = ({ items }) => ({ results: items.map(() => ({})) });
const untilAborted = (signal: AbortSignal) => new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));

/** Answers claims in turn with these leases; those that follow wait for work. */
function claims(...answers: ReturnType<typeof lease>[][]): Methods["claim"] {
  return async ({ firstTry }, { signal }) => {
    const answer = answers.shift();
    if (answer === undefined && firstTry) {
      await untilAborted(signal);
    }
    return { leases: answer };
  };
}

/** Runs a worker on a virtual clock until done returns true, which must take less than a virtual minute. */
async function workUntil(t: TestContext, methods: Partial<Methods>, handler: Handler, done: () => boolean, what: string) {
  useVirtualClock(t);
  const transport = nodeWith(({ service }) => service(WorkerService, { complete, ...methods }));
  const stop = new AbortController();
  const config = { queues: ["q"], concurrency: 1000, graceMs: 0, logger: quiet, captureLogs: true };
  const run = new Worker(new Carillon([transport]), config, handler).run(stop.signal);
  try {
    await eventually(done, () => what, 60_000);
  } finally {
    stop.abort();
    await run;
  }
}

test("the last progress is repeated until it is answered, and the attempt's end comes after it", async (t) => {
  const fails = (code: Code) => () => Promise.reject(new ConnectError("no", code));
  const cases: [name: string, leaseMs: number, answer: Methods["heartbeat"], times: number, heard: string[]][] = [
    // More often than the transport tries within a third of this lease.
    ["the node is away", 1000, fails(Code.Unavailable), 6, ["half", "end"]],
    ["the shard is away", hourMs, () => ({ results: [{ error: { code: "unavailable" } }] }), 3, ["half", "end"]],
    ["the call is refused", hourMs, fails(Code.PermissionDenied), 1, ["end"]],
    ["the item is refused", hourMs, () => ({ results: [{ error: { code: "invalid_argument" } }] }), 1, ["end"]],
    ["the lease is lost", hourMs, () => ({ results: [{ status: HeartbeatStatus.LOST }] }), 1, ["end"]],
  ];
  const handler = (e: Execution) => {
    e.setProgress("half");
    throw new Error("the other half");
  };
  for (const [name, leaseMs, answer, times, want] of cases) {
    await t.test(name, async (t) => {
      const heard: string[] = [];
      let calls = 0;
      const methods: Partial<Methods> = {
        claim: claims([lease("e", leaseMs)]),
        heartbeat: (request, context) => {
          if (++calls <= times) {
            return answer(request, context);
          }
          request.items.forEach(({ progress }) => progress?.length && heard.push(new TextDecoder().decode(progress)));
          return { results: [{}] };
        },
        complete: (request, context) => {
          heard.push("end");
          return complete(request, context);
        },
      };
      await workUntil(t, methods, handler, () => heard.includes("end"), "the attempt has ended");
      assert.deepEqual(heard, want);
    });
  }
});

/** Responds to the first claim after 20 s, with a lease of 30 s that was granted after `waitedMs`. */
function slowClaim(waitedMs: number): Methods["claim"] {
  let calls = 0;
  return async (request, context) => {
    if (++calls > 1) {
      return claims()(request, context);
    }
    await new Promise((resolve) => setTimeout(resolve, 20_000));
    return { leases: [lease("e", 30_000)], waited: durationFromMs(waitedMs) };
  };
}

for (const [name, waitedMs, status, expected] of [
  ["a long poll that has waited needs no heartbeat", 20_000, HeartbeatStatus.OK, ["handler", "succeeded"]],
  ["a lease that has aged on its way is confirmed first", 0, HeartbeatStatus.OK, ["heartbeat", "handler", "succeeded"]],
  ["a lease that has ended on its way starts no handler", 0, HeartbeatStatus.LOST, ["heartbeat", "released"]],
] as const) {
  test(name, async (t) => {
    const events: string[] = [];
    const methods: Partial<Methods> = {
      claim: slowClaim(waitedMs),
      heartbeat: () => (events.push("heartbeat"), { results: [{ status }] }),
      complete: ({ items }) => (events.push(items[0]!.outcome.case!), { results: [{}] }),
    };
    await workUntil(
      t,
      methods,
      () => void events.push("handler"),
      () => events.length >= expected.length,
      "the attempt has ended",
    );
    assert.deepEqual(events, expected);
  });
}

test("a heartbeat carries at most 1 MiB of progress, in turns, and extends the other leases all the same", async (t) => {
  const leases = Array.from({ length: 150 }, (_, i) => lease(`e${i}`, hourMs));
  for (const [name, again] of [
    ["saved once", false],
    ["saved again and again", true],
  ] as const) {
    await t.test(name, async (t) => {
      const running: Execution[] = [];
      const save = (e: Execution) => e.setProgress(new Uint8Array(16 << 10));
      const handler = (e: Execution, signal: AbortSignal) => {
        running.push(e);
        save(e);
        return untilAborted(signal);
      };
      const calls: { items: number; bytes: number }[] = [];
      const saved = new Set<string>();
      const heartbeat: Methods["heartbeat"] = ({ items }) => {
        calls.push({ items: items.length, bytes: items.reduce((sum, { progress }) => sum + (progress?.length ?? 0), 0) });
        items.forEach(({ executionId, progress }) => progress?.length && saved.add(executionId));
        if (again) {
          running.forEach(save);
        }
        return { results: items.map(() => ({})) };
      };
      await workUntil(t, { claim: claims(leases), heartbeat }, handler, () => saved.size === leases.length, "all progress has come");
      assert.deepEqual(calls[0], { items: leases.length, bytes: 1 << 20 });
      assert.ok(
        calls.every(({ bytes }) => bytes <= 1 << 20),
        JSON.stringify(calls),
      );
    });
  }
});

test("a beat without an answer is soon followed by another", async (t) => {
  let beats = 0;
  const methods: Partial<Methods> = {
    claim: claims([lease("e", 21_000)]), // The regular heartbeats are 7 s apart.
    heartbeat: () => ({ results: [++beats === 1 ? { error: { code: "unavailable" } } : {}] }),
  };
  await workUntil(
    t,
    methods,
    (_, signal) => untilAborted(signal),
    () => beats === 2,
    "a second beat",
  );
});

for (const outcome of ["succeeded", "failed"]) {
  test(`a completion that a proxy refuses with 413 is sent again without its log: ${outcome}`, async (t) => {
    const sent: [string | undefined, boolean][] = [];
    const limited: Methods["complete"] = ({ items: [item] }) => {
      const end = item!.outcome;
      sent.push([end.case === "failed" ? end.value.error : end.case, item!.logs.length > 0]);
      if (item!.logs.length > 0) {
        throw new ConnectError("HTTP 413", Code.Unknown);
      }
      return { results: [{}] };
    };
    const handler: Handler = ({ log }) => {
      log.info("a line");
      if (outcome === "failed") throw new Error(outcome);
    };
    await workUntil(t, { claim: claims([lease("e", hourMs)]), complete: limited }, handler, () => sent.length >= 2, "it is sent again");
    assert.deepEqual(sent, [
      [outcome, true],
      [outcome, false],
    ]);
  });
}
