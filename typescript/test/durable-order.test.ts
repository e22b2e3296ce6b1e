// The order in which a handler receives outcomes, and when it is suspended.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer, get } from "node:http";
import type { AddressInfo } from "node:net";
import { after, test } from "node:test";
import { setImmediate, setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import { isMessage } from "@bufbuild/protobuf";
import type { Interceptor } from "@connectrpc/connect";
import { connect, isolate, type Execution, type Middleware } from "@carillon-scheduler/client/node";
import { ExecutionState, RecordJournalRequestSchema } from "@carillon-scheduler/client/v1";
import { sleep } from "../src/time.js";
import handlers, { chatty } from "./durable-handlers.js";
import { client, day, gate, handlersUrl, jump, launch, launchWith, namesOf, parent, resultNow, routesOf, server } from "./durable-jobs.js";
import { square } from "./durable-jobs.js";
import { eventually } from "./server.js";

const slowServer = createServer((_, response) => void delay(100).then(() => response.end())).listen(0, "127.0.0.1");
await once(slowServer, "listening");
after(() => slowServer.close().closeAllConnections());
const slowUrl = `http://127.0.0.1:${(slowServer.address() as AddressInfo).port}`;

for (const combinator of ["race", "any"] as const) {
  test(`every replay of Promise.${combinator} over async functions has the first run's winner`, async (t) => {
    const bought: string[] = [];
    const decided = gate();
    const job = await launch(t, routesOf(async (e) => {
      const slow = async () => await e.run("slow", () => decided.opened.then(() => "slow"));
      const fast = async () => [await e.run("fast", () => "fast"), await e.run("confirm", () => "")].join("");
      const offers = [slow(), fast()];
      const winner = await (combinator === "race" ? Promise.race(offers) : Promise.any(offers));
      decided.open();
      await e.run(`buy ${winner}`, () => void bought.push(winner));
      await e.sleep("settle", day);
      return winner;
    }));
    await server.advance(day);
    assert.deepEqual([await resultNow(job), bought, job.warnings], ["fast", ["fast"], []]);
  });
}

test("an outcome whose response is late is not overtaken by a later one", async (t) => {
  const [firstStored, secondReceived] = [gate(), gate()];
  const reorder: Interceptor = (next) => async (request) => {
    const response = await next(request);
    const name = isMessage(request.message, RecordJournalRequestSchema) && request.message.items[0]!.name;
    if (name === "first") {
      firstStored.open();
      await secondReceived.opened.then(() => delay(20));
    } else if (name === "second") {
      secondReceived.open();
    }
    return response;
  };
  const body = (e: Execution) => Promise.race([e.run("second", () => firstStored.opened.then(() => 2)), e.run("first", () => 1)]);
  assert.equal(await (await launchWith(t, connect(server.address, { interceptors: [reorder] }), body)).result(), 1);
});

const answerOrTimer = (e: Execution) => Promise.race([e.wait("answer"), e.sleep("timer", 1000).then(() => "timer")]);

test("a sleep wins a race against a wait, and the loser does not delay the result", async (t) => {
  const job = await launch(t, routesOf(answerOrTimer));
  await server.advance(1000);
  assert.deepEqual([await resultNow(job), job.warnings], ["timer", []]);
});

for (const [signalAtMs, winner] of [[500, "signal"], [1500, "timer"]] as const) {
  test(`the ${winner} wins if it came first, although both have come when the handler resumes`, async (t) => {
    const job = await launchWith(t, connect(server.address), answerOrTimer);
    await eventually(async () => (await job.execution()).suspension !== undefined, () => "the job waits");
    await job.stopWorker();
    await jump(signalAtMs);
    await client.signalJob(job.id, "answer", "signal");
    await jump(2000);
    t.after(server.work({ queues: [job.queue] }, routesOf(answerOrTimer)));
    assert.equal(await job.result(), winner);
  });
}

test("a signal wins a race against a function that is still running", async (t) => {
  const decided = gate();
  const job = await launchWith(t, connect(server.address), (e) =>
    Promise.race([e.run("slow", () => decided.opened), e.wait("stop")]).finally(decided.open));
  await eventually(async () => (await namesOf(job.id)).includes("stop"), () => "the wait is recorded");
  await client.signalJob(job.id, "stop", "stopped");
  assert.equal(await job.result(), "stopped");
  assert.ok((await namesOf(job.id)).includes("slow"));
});

test("a sequential handler makes one request for each step", async (t) => {
  const methods: string[] = [];
  const count: Interceptor = (next) => (request) => (methods.push(request.method.name), next(request));
  const job = await launchWith(t, connect(server.address, { interceptors: [count] }), async (e) => {
    await e.run("a", () => client.signalJob(e.jobId, "go").then(() => {}));
    await e.wait("go");
    await e.run("b", () => 1, {});
  });
  await job.result();
  assert.deepEqual(methods.filter((name) => /Journal|Heartbeat/.test(name)), Array(3).fill("RecordJournal"));
});

const repeat = async (times: number, call: () => Promise<unknown>) => {
  for (let i = 0; i < times; i++) {
    await call();
  }
};

const ordinaryWork: Record<string, () => Promise<unknown>> = {
  "a timer": () => new Promise((resolve) => setTimeout(() => resolve(0), 100)),
  "a timer of node:timers/promises": () => delay(100),
  "immediates": () => repeat(5000, setImmediate),
  "files": () => repeat(200, () => readFile(handlersUrl)),
  "a process": () => promisify(execFile)(process.execPath, ["--version"]),
  "fetch": () => repeat(2, () => fetch(slowUrl)),
  "node:http": () => repeat(2, () => new Promise((resolve) => get(slowUrl, (response) => resolve(response.resume())))),
};
for (const [name, work] of Object.entries(ordinaryWork)) {
  test(`a handler is not suspended while a branch waits for ${name}`, async (t) => {
    const job = await launch(t, routesOf((e) => {
      const ask = () => work().then(() => e.run("ask", () => {}));
      return Promise.all([ask(), e.wait("answer")]);
    }));
    assert.deepEqual([(await namesOf(job.id)).sort(), (await job.execution()).suspension?.name], [["answer", "ask"], "answer"]);
  });
}

/** Is as invisible to the library as a query on an open connection. */
const query = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms).unref());

test("a handler is not suspended by a wait that it does not await yet", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    const answer = e.wait("answer");
    await query(100);
    await e.run("ask", () => {});
    return answer;
  }));
  assert.deepEqual(await namesOf(job.id), ["answer", "ask"]);
});

test("a branch that reaches a durable call after the suspension causes a warning", async (t) => {
  const suspended = gate();
  const job = await launch(t, routesOf((e) => Promise.all([suspended.opened.then(() => e.run("ask", () => {})), e.wait("answer")])));
  suspended.open();
  await eventually(() => /put the I\/O that precedes that call in execution.run/.test(job.warnings.join()), () => "the warning");
});

test("a short ordinary timer that has won a race wins the replay too", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    const winner = await Promise.race([e.wait("answer"), delay(400, "timer")]);
    await e.sleep("settle", day);
    return winner;
  }));
  await client.signalJob(job.id, "answer");
  await server.advance(day);
  assert.equal(await resultNow(job), "timer");
});

test("a long ordinary timer beside a wait fails before any further effect", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    const stop = new AbortController();
    await Promise.race([e.wait("answer"), delay(61_000, 0, stop)]).catch(() => stop.abort());
    await e.run("escalate", () => assert.fail());
  }));
  const { state, error } = await job.execution();
  assert.match(error, /ordinary timer of 61000 ms .* "answer".* execution.sleep\("timeout", 61000\)/);
  assert.equal(state, ExecutionState.DEAD);
});

test("the timers of middleware, of steps and of connection pools do not prevent a suspension", async (t) => {
  const stop = new AbortController();
  t.after(() => stop.abort());
  const longTimer = () => delay(day, undefined, stop).catch(() => {});
  const limit: Middleware = (next) => (e, signal) => Promise.race([next(e, signal), longTimer()]);
  const job = await launch(t, routesOf(async (e) => {
    const idleTimer = setTimeout(() => {}, day);
    await e.run("step", () => void longTimer());
    await e.wait("answer").finally(() => clearTimeout(idleTimer));
  }), parent, { middleware: [limit] });
  assert.equal((await job.execution()).suspension?.name, "answer");
});

test("a background loop that a handler has started delays its suspension by at most a minute", async (t) => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  t.mock.method(performance, "now", () => now() + skippedMs);
  const stop = new AbortController();
  t.after(() => stop.abort());
  const job = await launchWith(t, connect(server.address), (e) => {
    void repeat(Infinity, () => delay(10, 0, stop)).catch(() => {});
    return e.wait("answer");
  });
  const isSuspended = async () => ((skippedMs += 10_000), (await job.execution()).suspension !== undefined);
  await eventually(isSuspended, () => "the job waits", day); // This limit is on the same clock.
  assert.ok(skippedMs >= 60_000);
});

test("the library's own delays do not count as a handler's timers", async (t) => {
  const stop = new AbortController();
  t.after(() => stop.abort());
  const job = await launch(t, routesOf((e) => (void sleep(day, stop.signal), e.wait("answer"))));
  assert.equal((await job.execution()).suspension?.name, "answer");
});

test("finally and catch run no steps because of a suspension", async (t) => {
  const ran: string[] = [];
  const job = await launch(t, routesOf(async (e) => {
    try {
      await e.sleep("hold", day);
    } catch {
      await e.run("compensate", () => ran.push("compensate"));
    } finally {
      await e.run("unlock", () => ran.push("unlock"));
    }
  }));
  assert.deepEqual([ran, job.warnings], [[], []]);
  await server.advance(day);
  assert.deepEqual(ran, ["unlock"]);
});

test("a loop that catches everything is suspended all the same", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    for (let round = 0; !(await e.waitAny(`round ${round}`, ["go"]).catch(() => {})); round++);
  }));
  await client.signalJob(job.id, "go");
  await server.advance(0);
  await resultNow(job);
});

test("recorded calls ignore their arguments, and a time in the past means no wait", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    const isReplay = e.attempt > 1;
    await e.sleep("past", -5000);
    await e.run("step", () => 1, { maxAttempts: isReplay ? -1 : 1 });
    await e.start("child", square, isReplay ? NaN : 2, { queue: e.queue });
    await e.wait("never", { timeoutMs: isReplay ? NaN : day });
    return e.attempt;
  }));
  await server.advance(day);
  assert.equal(await resultNow(job), 2);
});

test("an entry that new code no longer requests blocks nothing", async (t) => {
  const job = await launch(t, routesOf(async (e) => {
    if (e.attempt === 1) {
      await e.run("dropped", () => 1);
    }
    await e.sleep("first", day);
    await e.sleep("second", day);
  }));
  await server.advance(2 * day);
  await resultNow(job);
});

for (const mode of ["worker", "process"] as const) {
  test(`a replay in a ${mode} does not repeat log lines`, async (t) => {
    const handler = mode === "worker" ? handlers : isolate(handlersUrl);
    const job = await launch(t, handler, chatty, { captureLogs: true });
    await server.advance(3 * day);
    await resultNow(job);
    const { id } = await job.execution();
    const logs = await Promise.all([1, 2, 3, 4].map((attempt) => client.executions.getExecutionLogs({ id, attempt })));
    assert.deepEqual(logs.flatMap(({ lines }) => lines.map(({ text }) => text)), ["begun", "day 0", "day 1", "day 2"]);
  });
}

const notDeterministic: Record<string, (e: Execution) => Promise<unknown>> = {
  "a name that differs": (e) => e.run(`step ${e.attempt}`, () => 1),
  "a step that is left out": async (e) => e.attempt === 1 && (await e.run("step 1", () => 1)),
  "another wait": (e) => (e.attempt === 1 ? e.run("step 1", () => 1) : e.wait("other")),
};
for (const [name, body] of Object.entries(notDeterministic)) {
  test(`forced replays report ${name}`, async (t) => {
    const job = await launch(t, routesOf(body), parent, { forceReplay: true });
    await assert.rejects(job.result(), /not deterministic: an earlier attempt made the durable call "step 1"/);
  });
}

test("forced replays run a handler again before each outcome, and each function once", async (t) => {
  let calls = 0;
  const job = await launch(t, routesOf(async (e) => {
    await e.run("step", () => ++calls);
    const child = await e.start("child", square, 3, { queue: e.queue });
    return [await child.result(), await e.run("last", () => ++calls), e.attempt >= 4];
  }), parent, { forceReplay: true });
  assert.deepEqual(await resultNow(job), [9, 2, true]);
});
