import assert from "node:assert/strict";
import { after as afterTests, test, type TestContext } from "node:test";
import {
  after,
  Code,
  connect,
  Consumer,
  NonRetryable,
  RetryAfter,
  type ConsumerConfig,
  type EventHandler,
} from "@carillon-scheduler/client/node";
import { eventually, startServer, startVirtualServer } from "./server.js";

const server = await startServer();
let commits = 0;
const carillon = connect(server.address, {
  interceptors: [
    (next) => (request) => {
      commits += request.method.name === "CommitEventConsumer" ? 1 : 0;
      return next(request);
    },
  ],
});
afterTests(() => carillon.close());

/** Creates jobs that emit one event each. */
async function create(queue: string, ...ids: string[]): Promise<void> {
  for (const id of ids) {
    await carillon.jobs.createJob({ job: { id, queue, schedule: after(3_600_000) } });
  }
}

/** Runs a consumer of the queue with the same name, from the oldest event. It records the job of each delivered event. */
function consume(t: TestContext, name: string, config: Partial<ConsumerConfig> = {}, verdict: EventHandler = () => {}) {
  const abort = new AbortController();
  const jobs: string[] = [];
  const defaults = { name, filter: { queue: name }, start: { oldest: true }, logger: { warn() {} } };
  const ended = new Consumer(carillon, { ...defaults, ...config }, (events, signal) => {
    jobs.push(...events.map((event) => event.jobId));
    return verdict(events, signal);
  }).run(abort.signal);
  const settled = ended.catch(() => {});
  t.after(() => (abort.abort(), settled));
  return {
    jobs,
    ended,
    stop: () => (abort.abort(), ended),
    sees: (job: string, times = 1) =>
      eventually(() => jobs.filter((id) => id === job).length >= times, () => `${job} ${times} times in ${jobs.join()}`),
  };
}

/** Reports whether no event at all follows the stored checkpoint. */
async function isCaughtUp(name: string): Promise<boolean> {
  const { consumer } = await carillon.events.getEventConsumer({ name });
  return (await carillon.events.readEvents({ cursor: consumer?.cursor })).events.length === 0;
}

function catchesUp(name: string): Promise<void> {
  return eventually(() => isCaughtUp(name), () => `${name} catches up`);
}

test("a consumer commits once a second and on exit", async (t) => {
  const ids = Array.from({ length: 20 }, (_, i) => `resume-${i}`);
  await create("resume", ...ids);
  const began = performance.now();
  const first = consume(t, "resume", { batchSize: 1 });
  await Promise.all(ids.map((id) => first.sees(id)));
  await first.stop();
  assert.ok(commits <= (performance.now() - began) / 1000 + 1, `${commits} commits`);

  await create("resume", "later");
  await create("other", "filtered-out");
  const second = consume(t, "resume", { filter: undefined });
  await catchesUp("resume");
  assert.deepEqual(second.jobs, ["later"]);
  await assert.rejects(consume(t, "resume", { filter: {} }).ended, { code: Code.AlreadyExists });
});

test("the checkpoint passes events that do not match", async (t) => {
  await create("other", "unmatched");
  const consumer = consume(t, "quiet", {}, () => assert.fail("the handler was called"));
  await catchesUp("quiet");
  assert.deepEqual(consumer.jobs, []);
});

test("a failed batch is repeated until a reset skips it", async (t) => {
  await create("failing", "bad");
  const calls: number[] = [];
  const consumer = consume(t, "failing", {}, (events) => {
    if (events.pop()?.jobId === "bad") {
      throw calls.push(performance.now()) === 1 ? new RetryAfter(500, "busy") : new Error("no");
    }
  });
  await consumer.sees("bad", 3);
  assert.ok(calls[1]! - calls[0]! >= 498); // Timers are rounded to whole milliseconds.
  assert.equal(await isCaughtUp("failing"), false);
  await carillon.events.resetEventConsumer({ name: "failing", start: {} });
  await create("failing", "good");
  await consumer.sees("good");
});

test("an idle consumer replays after a reset, and stops when it is deleted", async (t) => {
  await create("replay", "again");
  const consumer = consume(t, "replay");
  await catchesUp("replay");
  await carillon.events.resetEventConsumer({ name: "replay", start: { oldest: true } });
  await consumer.sees("again", 2);
  await carillon.events.deleteEventConsumer({ name: "replay" });
  await assert.rejects(consumer.ended, { code: Code.NotFound });
});

test("two consumers with one name lose nothing", async (t) => {
  const [a, b] = [consume(t, "shared"), consume(t, "shared")];
  for (const id of ["shared-1", "shared-2"]) {
    await create("shared", id);
    await catchesUp("shared");
    assert.ok([...a.jobs, ...b.jobs].includes(id));
  }
  await a.stop();
  await create("shared", "shared-3");
  await b.sees("shared-3");
  await b.stop();
});

test("NonRetryable stops a consumer before its batch", async (t) => {
  await create("fatal", "unhandled");
  const consumer = consume(t, "fatal", {}, () => Promise.reject(new Error("outer", { cause: new NonRetryable("broken") })));
  await assert.rejects(consumer.ended, /outer/);
  assert.equal(await isCaughtUp("fatal"), false);
});

test("a bad configuration is refused", async (t) => {
  assert.throws(() => new Consumer(carillon, { name: "" }, () => {}), /needs a name/);
  for (const batchSize of [0, 1.5, 1001]) {
    assert.throws(() => new Consumer(carillon, { name: "c", batchSize }, () => {}), /batchSize must be 1 to 1000/);
  }
  await assert.rejects(consume(t, "a b", { batchSize: 1000 }).ended, { code: Code.InvalidArgument });
});

test("a consumer continues after the server was killed", async (t) => {
  await create("outage", "before");
  const consumer = consume(t, "outage");
  await consumer.sees("before");
  await server.kill();
  await server.restart();
  await create("outage", "afterwards");
  await consumer.sees("afterwards");
  await catchesUp("outage");
});

test("a consumer stops when retention has passed its checkpoint", async (t) => {
  const virtual = await startVirtualServer();
  const { client } = virtual;
  await client.events.createEventConsumer({ name: "late" });
  await client.jobs.createJob({ job: { id: "missed" } });
  await eventually(
    async () => {
      await virtual.advance(30 * 86_400_000);
      return (await client.events.getEventConsumer({ name: "late" })).consumer?.expired === true;
    },
    () => "the checkpoint expires",
  );
  await assert.rejects(new Consumer(client, { name: "late" }, () => {}).run(t.signal), { code: Code.OutOfRange });
});
