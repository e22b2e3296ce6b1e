// An argument or result arrives as declared, or is refused.
import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { Kind, route } from "@carillon-scheduler/client";
import { Queue } from "./queue.js";
import { quiet, startVirtualServer } from "./server.js";

const server = await startVirtualServer();
const { client } = server;
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);
const toDate = (value: unknown) => new Date(value as string);

class Charge {
  constructor(readonly cents: number) {}
}
class Refund extends Charge {}

test("an argument that would change is refused, unless its kind is not strict", async () => {
  const cases = [
    [{ at: new Date(0) }, /args.at is an instance of Date, but arrives as a string/],
    [new Date(NaN), /Date, but arrives as null/],
    [{ list: [1, undefined] }, /args.list\[1\] is undefined, but arrives as null/],
    [new Array(1), /args\[0\] is undefined/],
    [[new Refund(5)], /Refund, but arrives as a plain object/],
    [Buffer.from("a"), /Buffer/],
    [new Uint8Array(1), /Uint8Array/],
    [new Error("a"), /instance of Error/],
    [/a/, /RegExp/],
    [{ run() {} }, /args.run is a function, but arrives as undefined/],
    [{ tag: Symbol() }, /a symbol/],
    [{ toJSON: () => ({}) }, /an object with toJSON/],
  ] as const;
  for (const [value, message] of cases) {
    assert.equal(text(new Kind<unknown>("lenient", { strict: false }).job(value).payload), JSON.stringify(value));
    await assert.rejects(client.signalJob("a", "go", { value }), /send plain JSON/);
    const strict = new Kind<unknown>("strict");
    assert.throws(() => strict.job(value), message);
    assert.throws(() => strict.step({ args: value }), message);
  }
});

test("a bigint is noticed in a program that has given it a JSON form", (t) => {
  Reflect.set(BigInt.prototype, "toJSON", () => "1");
  t.after(() => Reflect.deleteProperty(BigInt.prototype, "toJSON"));
  assert.throws(() => new Kind<bigint>("id").job(1n), /a bigint, but arrives as a string/);
});

test("a kind accepts plain data, whatever its validator makes of it", () => {
  for (const value of [
    undefined,
    null,
    2 ** 60,
    { optional: undefined },
    Object.create(null),
    runInNewContext("({ a: [{}] })"),
    { toJSON: 1 },
  ]) {
    new Kind<unknown>("plain").job(value);
    new Kind<unknown>("defaults", { parse: (given) => ({ given, optional: null, added: 1 }) }).job(value);
  }
});

test("a validator must restore the same class and value", () => {
  const pay = new Kind("pay", { parse: (value) => new Charge((value as Charge).cents) });
  pay.job(new Charge(5));
  assert.throws(() => pay.job(new Refund(5)), /an instance of Refund, but arrives as an instance of Charge/);
  assert.throws(() => new Kind("date", { parse: toDate }).job(new Date(NaN)), /with another value/);
});

test("with validators, a Date arrives as a Date in both directions", async (t) => {
  const next = new Kind("next", { queue: "dates", parse: toDate, parseResult: toDate });
  t.after(server.work({ queues: ["dates"] }, route(next.handle((at) => new Date(at.getTime() + 1)))));
  const job = await next.enqueue(client, new Date(5));
  await server.advance(1);
  assert.equal((await job.result()).getTime(), 6);
});

test("a result that would change is unavailable, unless its kind is not strict", async (t) => {
  const kinds = [false, undefined].map((strict) => new Kind<void, Date>(`now-${strict}`, { queue: "results", strict }));
  t.after(server.work({ queues: ["results"], logger: quiet }, route(...kinds.map((kind) => kind.handle(() => new Date(0))))));
  const [lenient, strict] = await Promise.all(kinds.map((kind) => kind.enqueue(client)));
  await server.advance(1);
  assert.equal(await lenient!.result(), "1970-01-01T00:00:00.000Z");
  await assert.rejects(strict!.result(), { name: "ResultUnavailable", message: /restore the value in parseResult/ });
});

test("a number from another language that would be rounded is refused, unless its kind is not strict", async (t) => {
  const [lenient, strict] = [new Kind<unknown>("lenient", { strict: false }), new Kind<unknown>("strict")];
  const handler = route(
    lenient.handle(() => {}),
    strict.handle(() => {}),
    { kind: "echo", handler: ({ payload }) => payload },
  );
  t.after(server.work({ queues: ["numbers"], logger: quiet }, handler));
  async function run(handler: string, payloadText: string) {
    const { id } = await client.jobs.createJob({ job: { queue: "numbers", headers: { handler }, payloadText } });
    await server.advance(1);
    return id;
  }
  await strict.result(client, await run("strict", '[9007199254740992, 0.12345678901234567, 1e308, "\\"9007199254740993"]'));
  for (const number of ["9007199254740993", "-9223372036854775807", "1e309"]) {
    const [json, message] = [`["\\\\", ${number}]`, new RegExp(`the number ${number} arrives as`)];
    await assert.rejects(strict.result(client, await run("strict", json)), { name: "JobFailed", message });
    await assert.rejects(strict.result(client, await run("echo", json)), { name: "TypeError", message });
    await lenient.result(client, await run("lenient", json));
    await lenient.result(client, await run("echo", json));
  }
});

test("a property that the validator ignores waits for a newer worker, unless its kind is not strict", async (t) => {
  const parse = (value: unknown) => (value as Charge[]).map(({ cents }) => ({ amount: cents }));
  const [lenient, strict] = [new Kind<unknown>("lenient", { parse, strict: false }), new Kind<unknown>("strict", { parse })];
  const [known, newer] = [[{ cents: 5 }], [{ cents: 5, currency: "EUR" }]];
  assert.throws(() => strict.job(newer), /args\[0\].currency is ignored by parse/);

  const q = new Queue(t, server);
  void q.work(
    route(
      lenient.handle(() => {}),
      strict.handle(() => {}),
    ),
  );
  await q.reaches(await q.add("strict", {}, known), "SUCCEEDED");
  await q.reaches(await q.add("lenient", {}, newer), "SUCCEEDED");
  await q.reaches(await q.add("strict", {}, newer), "RETRYING");
  assert.match(q.log, /waits for a newer worker/);
});
