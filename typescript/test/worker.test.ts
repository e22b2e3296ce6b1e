import assert from "node:assert/strict";
import { test } from "node:test";
import { ConnectError, type Interceptor } from "@connectrpc/connect";
import * as node from "@carillon-scheduler/client/node";
import * as web from "@carillon-scheduler/client/web";
import {
  after,
  Carillon,
  Code,
  durationFromMs,
  Interrupted,
  NonRetryable,
  Release,
  resultOf,
  ResultTruncated,
  RetryAfter,
  Snooze,
  timestampMs,
  Worker,
  type Execution,
  type Handler,
  type WorkerConfig,
} from "@carillon-scheduler/client";
import { ExecutionState, Outcome, WorkerService, type Execution as Seen } from "@carillon-scheduler/client/v1";
import { eventually, nodeWith, quiet, startServer, startVirtualServer } from "./server.js";

// Short leases are tested on a virtual clock, where a busy machine cannot make them expire.
const [server, virtualServer] = await Promise.all([startServer(), startVirtualServer()]);

/** Runs a worker over what body does; it stops gracefully then. */
async function working(
  carillon: Carillon,
  config: WorkerConfig,
  handler: Handler,
  body: (stop: () => void) => Promise<void>,
): Promise<void> {
  const stop = new AbortController();
  const run = new Worker(carillon, { logger: quiet, ...config }, handler).run(stop.signal);
  try {
    await body(() => stop.abort());
  } finally {
    stop.abort();
    await run;
  }
}

/** The only execution of a job. */
async function execution(carillon: Carillon, jobId: string): Promise<Seen> {
  const { executions } = await carillon.executions.listExecutions({ jobId });
  assert.equal(executions.length, 1, `executions of ${jobId}`);
  return (await carillon.executions.getExecution({ id: executions[0]!.id })).execution!;
}

function reaches(carillon: Carillon, jobId: string, state: ExecutionState): Promise<void> {
  return eventually(
    async () => (await execution(carillon, jobId)).state === state,
    () => `${jobId} is ${ExecutionState[state]}`,
  );
}

async function advance(carillon: Carillon, ms: number): Promise<void> {
  await carillon.cluster.advanceClock({ goal: { case: "by", value: durationFromMs(ms) } });
}

const ways: Record<string, () => Carillon> = {
  "Connect under Node": () => node.connect(server.address),
  "gRPC under Node": () => node.connect(server.address, { protocol: "grpc" }),
  "gRPC-web under Node": () => node.connect(server.address, { protocol: "grpc-web" }),
  "Connect by fetch": () => web.connect(server.address),
  "gRPC-web by fetch": () => web.connect(server.address, { protocol: "grpc-web" }),
};

for (const [way, connect] of Object.entries(ways)) {
  test(`a job is created, run and inspected: ${way}`, async () => {
    const carillon = connect();
    const id = way.replaceAll(" ", "-");
    const payload = new Uint8Array([0, 1, 255, 0]);
    const began = Date.now();
    let got: Execution | undefined;
    const handler = (e: Execution) => {
      got = e;
      return e.payload;
    };
    await working(carillon, { queues: [id] }, handler, async () => {
      const job = { id, queue: id, schedule: after(0), payload, headers: { "trace-id": "t1" }, contentType: "text/plain" };
      const receipt = await carillon.jobs.createJob({ job });
      assert.equal(receipt.version, 1n);
      await reaches(carillon, id, ExecutionState.SUCCEEDED);
    });
    const seen = await execution(carillon, id);
    assert.deepEqual(seen.result, payload);
    assert.equal(seen.attemptsTotal, 1n);
    assert.deepEqual([got!.jobId, got!.attempt, got!.headers["trace-id"], got!.contentType], [id, 1, "t1", "text/plain"]);
    assert.ok(got!.fencingNumber > 0n && got!.nominalTime.getTime() > began - 1000 && got!.nominalTime.getTime() < Date.now() + 1000);
    carillon.close();
  });
}

const carillon = node.connect(server.address);

test("what a handler throws decides what comes next", async (t) => {
  const cases: [name: string, thrown: unknown, state: ExecutionState, nextMs: number, error: string][] = [
    ["an error", new Error("no"), ExecutionState.RETRYING, 600_000, "no"],
    ["what is no error", "no", ExecutionState.RETRYING, 600_000, "no"],
    ["RetryAfter", new RetryAfter(3_600_000, "busy"), ExecutionState.RETRYING, 3_600_000, "busy"],
    ["RetryAfter as a cause", new Error("busy", { cause: new RetryAfter(3_600_000, "") }), ExecutionState.RETRYING,
      3_600_000, "busy"],
    ["causes", new Error("fetch failed", { cause: new Error("refused", { cause: "no route" }) }), ExecutionState.RETRYING,
      600_000, "fetch failed: refused: no route"],
    ["causes that add nothing", new Error("send: refused", { cause: new Error("refused", { cause: {} }) }),
      ExecutionState.RETRYING, 600_000, "send: refused"],
    ["NonRetryable", new NonRetryable("never"), ExecutionState.DEAD, 0, "never"],
    ["Snooze for a while", new Snooze(3_600_000), ExecutionState.RETRYING, 3_600_000, ""],
    ["Snooze until a time", new Snooze(new Date(Date.now() + 3_600_000)), ExecutionState.RETRYING, 3_600_000, ""],
    ["text that is none, and long", new Error("\ud800\0" + "ä".repeat(4000)), ExecutionState.RETRYING, 600_000,
      "\ufffd\ufffd" + "ä".repeat(2045)],
  ];
  for (const [name, thrown, state, nextMs, error] of cases) {
    await t.test(name, async () => {
      const id = `throws-${name.replaceAll(/\W+/g, "-")}`;
      const handler = () => {
        throw thrown;
      };
      const began = Date.now();
      const warnings: string[] = [];
      const logger = { ...quiet, warn: (message: string) => void warnings.push(message) };
      await working(carillon, { queues: [id], logger }, handler, async () => {
        await carillon.jobs.createJob({ job: { id, queue: id, schedule: after(0), retry: { firstDelay: durationFromMs(600_000) } } });
        await reaches(carillon, id, state);
      });
      const seen = await execution(carillon, id);
      assert.equal(seen.error, error);
      assert.equal(warnings.includes("attempt failed"), error !== "");
      if (nextMs > 0) {
        const delay = timestampMs(seen.nextTime!) - began;
        assert.ok(delay >= nextMs / 2 && delay <= nextMs * 1.5 + (Date.now() - began), `next attempt after ${delay} ms`);
      }
    });
  }
});

test("a snooze until long ago is at once", async () => {
  const dates = [new Date(1), new Date(0), new Date(-1), new Date(-8.64e15)];
  const handler = () => {
    const date = dates.shift();
    if (date) {
      throw new Snooze(date);
    }
  };
  await working(carillon, { queues: ["long-ago"] }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "long-ago", queue: "long-ago", schedule: after(0) } });
    await reaches(carillon, "long-ago", ExecutionState.SUCCEEDED);
  });
  const outcomes = (await execution(carillon, "long-ago")).attempts.map((a) => Outcome[a.outcome]);
  assert.deepEqual(outcomes, ["SNOOZED", "SNOOZED", "SNOOZED", "SNOOZED", "SUCCEEDED"]);
});

test("a release is not counted", async () => {
  let deliveries = 0;
  const handler = (e: Execution) => {
    if (++deliveries < 3) {
      throw new Release();
    }
    return String(e.attempt);
  };
  await working(carillon, { queues: ["released"] }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "released", queue: "released", schedule: after(0), retry: { maxAttempts: 2 } } });
    await reaches(carillon, "released", ExecutionState.SUCCEEDED);
  });
  assert.equal(new TextDecoder().decode((await execution(carillon, "released")).result), "1");
});

test("a lease is kept alive while the handler runs, and progress reaches the next attempt", async (t) => {
  let beats = 0;
  const countBeats: Interceptor = (next) => async (request) => {
    const response = await next(request);
    beats += request.method.name === "Heartbeat" ? 1 : 0;
    return response;
  };
  const carillon = node.connect(virtualServer.address, { interceptors: [countBeats] });
  t.after(() => carillon.close());
  const handler = async (e: Execution) => {
    if (e.attempt === 1) {
      e.setProgress("half");
      for (let i = 0; i < 3; i++) {
        await advance(carillon, 800);
        const goal = beats + 2; // The first may have been sent before the clock moved.
        await eventually(() => beats >= goal, () => "the lease is extended");
      }
      throw new RetryAfter(1000, "the other half");
    }
    return e.progress;
  };
  await working(carillon, { queues: ["long"], leaseMs: 1000 }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "long", queue: "long", schedule: after(0) } });
    await advance(carillon, 1);
    await reaches(carillon, "long", ExecutionState.RETRYING);
    await advance(carillon, 1000);
    await reaches(carillon, "long", ExecutionState.SUCCEEDED);
  });
  const seen = await execution(carillon, "long");
  assert.equal(new TextDecoder().decode(seen.result), "half");
  assert.deepEqual(seen.attempts.map((a) => a.outcome), [Outcome.FAILED, Outcome.SUCCEEDED]);
});

test("a cancel reaches the handler by its next heartbeat", async (t) => {
  const carillon = node.connect(virtualServer.address);
  t.after(() => carillon.close());
  let interrupted: unknown;
  const handler = (_: Execution, signal: AbortSignal) =>
    new Promise<void>((_resolve, reject) => {
      signal.addEventListener("abort", () => {
        interrupted = signal.reason;
        reject(signal.reason);
      });
    });
  await working(carillon, { queues: ["cancelled"], leaseMs: 1000 }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "cancelled", queue: "cancelled", schedule: after(0) } });
    await advance(carillon, 1);
    await reaches(carillon, "cancelled", ExecutionState.LEASED);
    await carillon.executions.cancelExecution({ id: (await execution(carillon, "cancelled")).id });
    await eventually(() => interrupted !== undefined, () => "the handler hears of the cancel");
  });
  assert.ok(interrupted instanceof Interrupted && interrupted.why === "cancelled");
  assert.equal((await execution(carillon, "cancelled")).state, ExecutionState.CANCELLED);
});

test("a cancel reaches the handler at once while the worker waits for work, however long the lease", async () => {
  let interrupted: unknown;
  const handler = (_: Execution, signal: AbortSignal) =>
    new Promise<void>((_resolve, reject) => {
      signal.addEventListener("abort", () => {
        interrupted = signal.reason;
        reject(signal.reason);
      });
    });
  await working(carillon, { queues: ["told"], leaseMs: 3_600_000, waitMs: 60_000 }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "told", queue: "told", schedule: after(0) } });
    await reaches(carillon, "told", ExecutionState.LEASED);
    await eventually(
      async () => /^carillon_polls_waiting 1$/m.test(await (await fetch(`http://${server.address}/metrics`)).text()),
      () => "a claim waits",
    );
    await carillon.executions.cancelExecution({ id: (await execution(carillon, "told")).id });
    await eventually(() => interrupted !== undefined, () => "the handler is interrupted before the claim's wait ends", 50_000);
  });
  assert.ok(interrupted instanceof Interrupted && interrupted.why === "cancelled");
});

test("progress is at the server soon, however long the lease", async () => {
  let finish = () => {};
  const handler = (e: Execution) => {
    e.setProgress("half");
    return new Promise<void>((resolve) => (finish = resolve));
  };
  await working(carillon, { queues: ["saved"], leaseMs: 3_600_000 }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "saved", queue: "saved", schedule: after(0) } });
    const saved = async () => new TextDecoder().decode((await execution(carillon, "saved")).progress) === "half";
    await eventually(saved, () => "the server has the progress");
    finish();
  });
});

test("a handler's mistake fails its attempt and no other", async () => {
  const mistakes: Record<string, [end: () => unknown, error: RegExp]> = {
    "a-date-too-far": [() => Promise.reject(new Snooze(new Date(8.64e15))), /^outcome refused: /],
    "a-delay-too-long": [() => Promise.reject(new Snooze(200 * 365 * 24 * 3_600_000)), /^outcome refused: .*snoozed\.delay/],
    "a-date-that-is-none": [() => Promise.reject(new Snooze(new Date("soon"))), /^what the handler has thrown cannot be read: /],
    "an-error-without-text": [() => Promise.reject(Object.create(null)), /^what the handler has thrown cannot be read: /],
  };
  const handler = ((e: Execution) => mistakes[e.jobId]![0]()) as Handler;
  await working(carillon, { queues: ["mistakes"] }, handler, async () => {
    const jobs = Object.keys(mistakes).map((id) => ({ id, queue: "mistakes", schedule: after(0), retry: { maxAttempts: 1 } }));
    await carillon.jobs.batchCreateJobs({ items: jobs.map((job) => ({ job })) });
    for (const [id, [, error]] of Object.entries(mistakes)) {
      await reaches(carillon, id, ExecutionState.DEAD);
      assert.match((await execution(carillon, id)).error, error);
    }
  });
});

test("a stopped worker lets handlers finish, then gives back uncounted", async () => {
  const job = { id: "given-back", queue: "given-back", schedule: after(0), retry: { maxAttempts: 2 } };
  const handler = (_: Execution, signal: AbortSignal) =>
    new Promise<void>((_resolve, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  await working(carillon, { queues: [job.queue], graceMs: 0 }, handler, async () => {
    await carillon.jobs.createJob({ job });
    await reaches(carillon, job.id, ExecutionState.LEASED);
  });
  const given = await execution(carillon, job.id);
  assert.deepEqual([given.state, given.attempts[0]?.outcome], [ExecutionState.READY, Outcome.RELEASED]);

  let finish: (() => void) | undefined;
  const patient = () => new Promise<string>((resolve) => (finish = () => resolve("finished")));
  await working(carillon, { queues: [job.queue] }, patient, async (stop) => {
    // The server says "leased" before the worker has it, which would give it back.
    await eventually(() => finish !== undefined, () => "the handler runs");
    stop();
    finish!();
  });
  assert.equal((await execution(carillon, job.id)).state, ExecutionState.SUCCEEDED);
});

test("the grace begins when the worker is stopped, whatever its last claim does", async () => {
  const lease = { executionId: "e", leaseToken: "t", leaseLength: durationFromMs(60_000) };
  const given: (string | undefined)[] = [];
  let answerLast = () => {};
  let claims = 0;
  const workers = {
    claim: (_: unknown, { signal }: { signal: AbortSignal }) => {
      switch (++claims) {
        case 1:
          return Promise.resolve({ leases: [lease] });
        case 2: // It waits for work until the worker is stopped.
          return new Promise((_resolve, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
        default: // It is asked for again, and has no answer before the handler is interrupted.
          return new Promise((resolve) => (answerLast = () => resolve({ leases: [{ ...lease, executionId: "late" }] })));
      }
    },
    complete: ({ items }: { items: { executionId: string; outcome: { case?: string } }[] }) => {
      given.push(...items.map(({ executionId, outcome }) => `${executionId} ${outcome.case}`));
      return Promise.resolve({ results: items.map(() => ({ result: { case: "state" } })) });
    },
  };
  const stop = new AbortController();
  const handler = (_: Execution, signal: AbortSignal) =>
    new Promise<void>((_resolve, reject) => {
      signal.addEventListener("abort", () => {
        answerLast();
        reject(signal.reason);
      });
      setTimeout(() => stop.abort(), 10);
    });
  const config = { queues: ["q"], concurrency: 2, graceMs: 10, logger: quiet };
  await new Worker({ workers } as unknown as Carillon, config, handler).run(stop.signal);
  assert.deepEqual(given.sort(), ["e released", "late released"]);
});

test("a claim says that it is a first try only when its id is new", async () => {
  const stop = new AbortController();
  const ids: string[] = [];
  const firstTries: boolean[] = [];
  const transport = nodeWith(({ service }) => {
    service(WorkerService, {
      claim: ({ claimId, firstTry }) => {
        ids.push(claimId);
        firstTries.push(firstTry);
        switch (ids.length) {
          case 1: // The transport repeats it.
            throw new ConnectError("away", Code.Unavailable);
          case 3: // The transport gives up, and the worker repeats it.
            throw new ConnectError("in use", Code.AlreadyExists);
          case 5: // It is asked for once more as the worker stops.
            stop.abort();
            throw new ConnectError("gone", Code.Canceled);
          default:
            return {};
        }
      },
    });
  });
  await new Worker(new Carillon([transport]), { queues: ["q"], logger: quiet }, () => {}).run(stop.signal);
  assert.deepEqual(ids.map((id) => ids.indexOf(id)), [0, 0, 2, 2, 4, 4]);
  assert.deepEqual(firstTries, [true, false, true, false, true, false]);
});

test("an oversized result succeeds once, and cannot be misread", async () => {
  const limit = 256 << 10;
  const mark = (omitted: number, total: number) => `\n[carillon: output truncated, ${omitted} of ${total} bytes omitted]\n`;
  for (const [id, result, contentType, stored] of [
    ["at-limit", "x".repeat(limit), "", undefined],
    ["json", JSON.stringify("x".repeat(limit - 1)), "", `"${mark(129, limit + 1)}"`],
    ["text", "€".repeat(limit), "", mark(524418, 3 * limit)],
    ["binary", new Uint8Array(33 << 20).fill(0xff), "", mark(33 << 20, 33 << 20)],
    ["protobuf", new Uint8Array(limit + 1), "application/protobuf", mark(limit + 1, limit + 1)],
  ] as const) {
    const job = { id: `oversized-${id}`, queue: "oversized", schedule: after(0), contentType };
    await working(carillon, { queues: [job.queue] }, () => result, async () => {
      await carillon.jobs.createJob({ job });
      await reaches(carillon, job.id, ExecutionState.SUCCEEDED);
    });
    const seen = await execution(carillon, job.id);
    assert.equal(seen.attempt, 1);
    if (stored === undefined) {
      assert.equal(resultOf(seen).length, limit);
    } else {
      assert.equal(new TextDecoder().decode(seen.result).replace(/[x€]/g, ""), stored);
      assert.throws(() => resultOf(seen), ResultTruncated);
    }
  }
});

test("many jobs run at once, each once, never more than there are places", async () => {
  const seen = new Map<string, number>();
  let running = 0;
  let most = 0;
  const handler = async (e: Execution) => {
    most = Math.max(most, ++running);
    seen.set(e.jobId, (seen.get(e.jobId) ?? 0) + 1);
    await new Promise((resolve) => setTimeout(resolve, 1));
    running--;
  };
  const items = Array.from({ length: 500 }, (_, i) => ({ job: { id: `many-${i}`, queue: "many", schedule: after(0) } }));
  await working(carillon, { queues: ["many"], concurrency: 50 }, handler, async () => {
    const { results } = await carillon.jobs.batchCreateJobs({ items });
    assert.ok(results.every((r) => r.result.case === "receipt"));
    await eventually(() => seen.size === items.length, () => `all of them ran, not ${seen.size}`);
  });
  assert.ok([...seen.values()].every((n) => n === 1), "each ran once");
  assert.ok(most > 1 && most <= 50, `${most} at once`);
});

test("work goes on while the server is away", async () => {
  let finish: (() => void) | undefined;
  const handler = () => new Promise<string>((resolve) => (finish = () => resolve("done")));
  await working(carillon, { queues: ["outage"] }, handler, async () => {
    await carillon.jobs.createJob({ job: { id: "outage", queue: "outage", schedule: after(0) } });
    await eventually(() => finish !== undefined, () => "the handler runs");
    await server.kill();
    finish!();
    await server.restart();
    await reaches(carillon, "outage", ExecutionState.SUCCEEDED);
  });
  assert.equal((await execution(carillon, "outage")).attemptsTotal, 1n);
});

test("a worker whose claims are refused for good ends with that", async () => {
  const worker = new Worker(carillon, { queues: ["no queue"], logger: quiet }, () => {});
  await assert.rejects(worker.run(new AbortController().signal), { name: "CarillonError", code: node.Code.InvalidArgument });
});

test("a configuration beyond a limit names the field", () => {
  assert.throws(() => new Worker(carillon, { queues: [] }, () => {}), /^RangeError: queues\.length: want 1 to 64, is 0/);
  assert.throws(() => new Worker(carillon, { queues: ["q"], concurrency: 0 }, () => {}), /^RangeError: concurrency: /);
  assert.throws(() => new Worker(carillon, { queues: ["q"], claimBytes: 2 ** 25 + 1 }, () => {}), /^RangeError: claimBytes: /);
  assert.throws(() => new Worker(carillon, { queues: ["q"], leaseMs: 10 }, () => {}), /^RangeError: leaseMs: /);
  assert.throws(() => new Worker(carillon, { queues: ["q"], weights: { q: 1001 } }, () => {}), /^RangeError: weights\.q: want 1 to 1000/);
  assert.throws(() => new Worker(carillon, { queues: ["q"], weights: { r: 2 } }, () => {}), /^RangeError: weights: r is not among/);
  assert.throws(() => new Worker(carillon, { queues: ["q"], weights: { q: 1.5 } }, () => {}), /^RangeError: weights\.q: want a whole number/);
  assert.throws(() => new Worker(carillon, { queues: ["q"], concurrency: 1.5 }, () => {}), /^RangeError: concurrency: want a whole number/);
  assert.throws(() => new Worker(carillon, { queues: ["q"], graceMs: 2 ** 31 }, () => {}), /^RangeError: graceMs: want 0 to 2147483647/);
  new Worker(carillon, { queues: ["q"], graceMs: 2 ** 31 - 1 }, () => {});
});

test("what only plain JavaScript can get wrong is named", () => {
  assert.throws(() => node.connect("", { protocol: "http" as never }), /^TypeError: protocol http: want/);
  assert.throws(() => new Worker(carillon, { queues: ["mail"] }, undefined as never), /^RangeError: handler: want a function/);
  assert.throws(() => new Worker(carillon, { queues: "mail" as never }, () => {}), /^RangeError: queues: want a list/);
});

test("delays with a fraction of a millisecond are taken, as jitter has them", async () => {
  const stop = new AbortController();
  await carillon.jobs.createJob({ job: { id: "jitter", queue: "jitter", schedule: after(0) } });
  const handler = (e: Execution) => {
    if (e.attempt === 1) {
      throw new RetryAfter(100 / 3, "busy");
    }
  };
  const run = new Worker(carillon, { queues: ["jitter"], logger: quiet, graceMs: 0 }, handler).run(stop.signal);
  await reaches(carillon, "jitter", ExecutionState.SUCCEEDED).finally(() => (stop.abort(), run));
  await carillon.jobs.createJob({ job: { schedule: after(100 / 3), lease: durationFromMs(10_000 / 3) } });
});

test("progress is what a Buffer held when it was set", async () => {
  await carillon.jobs.createJob({ job: { id: "reused", queue: "reused", schedule: after(0) } });
  let found = "";
  const handler = (e: Execution) => {
    found = new TextDecoder().decode(e.progress);
    if (e.attempt === 1) {
      const buffer = Buffer.from("saved");
      e.setProgress(buffer);
      buffer.write("later");
      throw new RetryAfter(0, "again");
    }
  };
  await working(carillon, { queues: ["reused"] }, handler, () => reaches(carillon, "reused", ExecutionState.SUCCEEDED));
  assert.equal(found, "saved");
});

test("a thrown object that is no Error keeps its message", async () => {
  await carillon.jobs.createJob({ job: { id: "plain", queue: "plain", schedule: after(0), retry: { maxAttempts: 1 } } });
  const handler = () => Promise.reject({ code: 42, message: "card declined" });
  await working(carillon, { queues: ["plain"] }, handler, () => reaches(carillon, "plain", ExecutionState.DEAD));
  assert.equal((await execution(carillon, "plain")).error, "card declined");
});

test("a call that close drops is not repeated", async () => {
  const closing = node.connect(server.address);
  await closing.queues.listQueues({});
  const claim = closing.workers.claim({ worker: "w", queues: ["idle"], maxExecutions: 1, wait: durationFromMs(60_000) });
  await closing.queues.listQueues({});
  closing.close();
  await assert.rejects(claim, { code: Code.Canceled });
});

test("queues share a worker by its weights", async () => {
  const queues = ["often", "seldom"];
  const items = queues.flatMap((queue) => Array.from({ length: 60 }, () => ({ job: { queue, schedule: after(0) } })));
  await carillon.jobs.batchCreateJobs({ items });
  await eventually(
    async () => {
      const all = await carillon.queues.listQueues({});
      return all.queues.filter(({ name, backlog }) => queues.includes(name) && backlog?.ready === 60n).length === 2;
    },
    () => "all of it is ready",
  );
  const ran: string[] = [];
  const config = { queues, weights: { often: 3 }, concurrency: 4 };
  await working(carillon, config, (e) => void ran.push(e.queue), () =>
    eventually(async () => ran.length >= 60, () => `60 have run, not ${ran.length}`),
  );
  const often = ran.slice(0, 60).filter((queue) => queue === "often").length;
  assert.ok(often >= 40 && often <= 50, `${often} of 60`);
});

test("durations of the API are messages with helpers", async () => {
  await carillon.jobs.createJob({ job: { id: "lease", schedule: after(3_600_000), lease: durationFromMs(1500) } });
  const { job } = await carillon.jobs.getJob({ id: "lease" });
  assert.equal(node.durationMs(job!.lease!), 1500);
});

test("the end", () => carillon.close());
