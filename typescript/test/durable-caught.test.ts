// What follows the error of a step without a policy, and what a step waits for after any failure.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { connect, NonRetryable, Snooze, type Execution } from "@carillon-scheduler/client/node";
import { ExecutionState } from "@carillon-scheduler/client/v1";
import { client, day, executionOf, gate, journalOf, jump, launch, launchWith, namesOf, resultNow, routesOf } from "./durable-jobs.js";
import { parent, server, square, type Body } from "./durable-jobs.js";
import { eventually } from "./server.js";

class OutOfStock extends RangeError {
  override readonly name = "OutOfStock";
  readonly response = { status: 402, token: "secret", close() {} };

  constructor(readonly sku: string) {
    super(`no ${sku}`, { cause: new DOMException("slow", "TimeoutError") });
  }

  label(): string {
    return this.sku.toUpperCase();
  }
}

/** Returns steps that list their calls. The first calls of ship fail. */
function shop(failures = 1) {
  const ran: string[] = [];
  const ship = (e: Execution) =>
    e.run("ship", () => (ran.push("ship"), failures-- > 0 ? Promise.reject(new OutOfStock("tea")) : Promise.resolve("shipped")));
  return { ran, ship, refund: (e: Execution) => e.run("refund", () => ran.push("refund")) };
}

test("every replay catches the same error, so neither a retry nor a requeue ships a refunded order", async (t) => {
  const { ran, ship, refund } = shop();
  const seen: unknown[] = [];
  const body: Body = (e) =>
    ship(e).catch(async (error: unknown) => {
      assert.ok(error instanceof RangeError && error instanceof OutOfStock && error.cause instanceof DOMException);
      seen.push([error.name, error.message, error.label(), error.response, error.cause.name, error instanceof TypeError]);
      await refund(e);
      await e.sleep("settle", 1000);
      throw error;
    });
  const job = await launch(t, routesOf(body));
  await server.advance(1000);
  const { id, state } = await job.execution();
  assert.equal(state, ExecutionState.DEAD);
  await client.executions.requeueDeadLetters({ executionIds: [id] });
  await server.advance(day);
  const copy = ["OutOfStock", "no tea", "TEA", { status: 402 }, "TimeoutError", false];
  assert.deepEqual([ran, seen], [["ship", "refund"], Array(3).fill(copy)]);
});

test("a caught subclass of NonRetryable is recognized, and is recorded if the handler returns", async (t) => {
  class Declined extends NonRetryable {}
  const decline = (e: Execution) => e.run("charge", () => Promise.reject(new Declined("no")));
  const job = await launch(
    t,
    routesOf((e) => decline(e).catch((error) => [error instanceof Declined, error instanceof NonRetryable])),
  );
  assert.deepEqual([await resultNow(job), (await journalOf(job.id))[0]!.error], [[true, true], "no"]);
});

test("a retry loop repeats no try, and keeps its key", async (t) => {
  const keys: string[] = [];
  const retry = (e: Execution, turn: number): Promise<unknown> =>
    e
      .run("é".repeat(64), (key) => (keys.push(key) < 3 ? Promise.reject(new Error("down")) : turn))
      .catch(() => e.sleep(`pause ${turn}`, 1000).then(() => retry(e, turn + 1)));
  const job = await launch(
    t,
    routesOf((e) => retry(e, 0)),
    parent,
    { forceReplay: true },
  );
  await server.advance(day);
  assert.deepEqual([await resultNow(job), keys.length, new Set(keys).size], [2, 3, 1]);
});

test("an error that no branch awaits yet fails the attempt instead of waiting for a suspension to end", async (t) => {
  const { ran, ship } = shop();
  const body: Body = async (e) => {
    const shipment = ship(e);
    await e.wait("delivered");
    return shipment;
  };
  await launch(t, routesOf(body));
  await server.advance(day);
  assert.deepEqual(ran, ["ship", "ship"]);
});

test("an error that no branch has awaited is not recorded by other steps", async (t) => {
  const { ran, ship } = shop();
  const body: Body = async (e) => {
    const shipment = ship(e);
    for (const name of ["bill", "mail", "archive"]) {
      await e.run(name, () => 0);
    }
    return shipment;
  };
  const job = await launch(t, routesOf(body));
  await server.advance(day);
  assert.deepEqual([await resultNow(job), ran], ["shipped", ["ship", "ship"]]);
});

test("an uncaught error is retried, although a sibling makes a call during a slow finally", async (t) => {
  const { ran, ship } = shop();
  const [failed, mailing] = [gate(), gate()];
  const body: Body = async (e) => {
    const notify = e.run("bill", () => failed.opened).then(() => (mailing.open(), e.run("mail", () => 0)));
    try {
      await Promise.all([ship(e), notify]);
    } finally {
      failed.open();
      await mailing.opened;
      for (let turn = 0; turn < 20; turn++) {
        await setImmediate();
      }
    }
  };
  await launch(t, routesOf(body));
  await server.advance(day);
  assert.deepEqual(ran, ["ship", "ship"]);
});

test("a copy is no instance of a class with the same name and other base classes", async (t) => {
  const other = { OutOfStock: class OutOfStock extends Error {} };
  const seen: boolean[][] = [];
  const body: Body = (e) =>
    shop()
      .ship(e)
      .catch((error) => (seen.push([error instanceof other.OutOfStock, error instanceof OutOfStock]), e.sleep("settle", 1000)));
  await launch(t, routesOf(body));
  await server.advance(1000);
  assert.deepEqual(seen, Array(2).fill([false, true]));
});

test("an error that wins a race wins the replay, although it is recorded later", async (t) => {
  const { ship } = shop();
  const body: Body = async (e) => {
    const decided = gate();
    const slow = e.run("slow", () => decided.opened);
    const winner = await Promise.race([slow, ship(e)]).catch(() => "error");
    decided.open();
    await slow;
    return e.sleep("settle", 1000).then(() => winner);
  };
  const job = await launch(t, routesOf(body));
  await server.advance(1000);
  assert.deepEqual([await resultNow(job), await namesOf(job.id)], ["error", ["slow", "ship", "settle"]]);
});

test("a snooze is not compensated", async (t) => {
  const { ran, refund } = shop();
  const job = await launch(
    t,
    routesOf((e) => e.run("ship", () => e.attempt > 1 || Promise.reject(new Snooze(1000))).catch(() => refund(e))),
  );
  await server.advance(1000);
  assert.deepEqual([await resultNow(job), ran], [true, []]);
});

/** Takes longer than a step would need to begin. */
async function takeTime(e: Execution): Promise<void> {
  for (let i = 0; i < 10; i++) {
    await client.executions.getExecution({ id: e.id });
  }
}

test("a refund waits for a charge that another branch calls directly after a step", async (t) => {
  const { ran, ship, refund } = shop();
  const refunding = gate();
  const body: Body = (e) => {
    const pay = e.run("authorize", () => refunding.opened).then(() => e.run("charge", () => takeTime(e).then(() => ran.push("charge"))));
    return Promise.all([pay, ship(e)]).catch(() => (refunding.open(), refund(e)));
  };
  await launch(t, routesOf(body));
  assert.deepEqual(ran, ["ship", "charge", "refund"]);
});

test("a refund waits for the charge although a sibling's success has resumed it", async (t) => {
  const { ran, ship, refund } = shop();
  const [failed, refunding] = [gate(), gate()];
  const body: Body = async (e) => {
    const charge = e.run("charge", () => refunding.opened.then(() => takeTime(e)).then(() => ran.push("charge")));
    await Promise.allSettled([ship(e).finally(failed.open), e.run("render", () => failed.opened)]);
    refunding.open();
    await Promise.all([charge, refund(e)]);
  };
  await launch(t, routesOf(body));
  assert.deepEqual(ran, ["ship", "charge", "refund"]);
});

test("a refund waits for the retries of the charge although a sleep has resumed it", async (t) => {
  const { ran, ship, refund } = shop();
  let charges = 0;
  const body: Body = async (e) => {
    const charge = e.run("charge", () => (++charges > 1 ? ran.push("charge") : Promise.reject(new Error("down"))), {
      initialBackoffMs: 60_000,
    });
    await Promise.all([charge, Promise.allSettled([ship(e), e.sleep("pause", 1000)]).then(() => refund(e))]);
  };
  await launch(t, routesOf(body));
  await server.advance(day);
  assert.deepEqual(ran, ["ship", "charge", "refund"]);
});

const oldJournals: Record<string, { recorded: string; isCaught: (error: Error) => boolean; state: string; ran: string[] }> = {
  "a refund for any error": { recorded: "refund", isCaught: () => true, state: "SUCCEEDED", ran: [] },
  "a refund for a class": { recorded: "refund", isCaught: (error) => error instanceof OutOfStock, state: "SUCCEEDED", ran: [] },
  "a refund for a name": { recorded: "refund", isCaught: ({ name }) => name === "OutOfStock", state: "DEAD", ran: [] },
  "a step after an added one": { recorded: "bill", isCaught: () => true, state: "SUCCEEDED", ran: ["ship"] },
};
for (const [title, { recorded, isCaught, ...want }] of Object.entries(oldJournals)) {
  test(`a journal from 0.5.0 with ${title} takes no other branch`, async (t) => {
    const { ran, ship, refund } = shop(0);
    const body: Body = async (e) => {
      if (e.attempt === 1) {
        const { token: leaseToken } = Reflect.get(e, Symbol.for("carillon.delivery")) as { token: string };
        await client.journals.recordJournal({
          items: [{ executionId: e.id, leaseToken, name: recorded, entry: { case: "run", value: {} } }],
        });
        throw new Snooze(0);
      }
      return ship(e).then(
        () => e.run("bill", () => ran.push("bill")),
        (error: Error) => (isCaught(error) ? refund(e).then(() => e.sleep("settle", 1000)) : Promise.reject(error)),
      );
    };
    const job = await launch(t, routesOf(body));
    await server.advance(day);
    assert.deepEqual({ state: ExecutionState[(await job.execution()).state], ran }, want);
  });
}

test("only the child that lost a race is cancelled", async (t) => {
  const body: Body = async (e) => {
    const [mail, loser] = await Promise.all(["mail", "loser"].map((name) => e.start(name, square, 2, { queue: "unserved" })));
    await Promise.race([loser!.result(), e.run("fast", () => 0)]);
    return [mail!.jobId, loser!.jobId];
  };
  const ids = (await resultNow(await launch(t, routesOf(body)))) as string[];
  await server.advance(1000);
  const states = await Promise.all(ids.map(async (id) => ExecutionState[(await executionOf(id)).state]));
  assert.deepEqual(states, ["READY", "CANCELLED"]);
});

test("a lingering parent waits for a failed child that is requeued", async (t) => {
  let childId = "";
  const body: Body = async (e) => {
    const child = await e.start("child", square, 13, { queue: e.queue });
    childId = child.jobId;
    await Promise.all([e.gather([child]), e.wait("go")]);
  };
  const job = await launchWith(t, connect(server.address), body, {}, { lingerMs: 60_000, concurrency: 5 });
  await eventually(
    async () => (await jump(1), childId !== "" && (await executionOf(childId))?.state === ExecutionState.DEAD),
    () => "a failure",
  );
  await client.executions.requeueDeadLetters({ executionIds: [(await executionOf(childId)).id] });
  await eventually(
    async () => (await jump(1), (await job.execution()).attempt > 1),
    () => "a replay",
    30_000,
  );
});
