// Programs extend the library with middleware and subclasses.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { createConnectTransport } from "@connectrpc/connect-web";
import * as sdk from "@carillon-scheduler/client/node";
import { Carillon, connect, Execution, isolate, Kind, route, Worker, type Handler, type Middleware } from "@carillon-scheduler/client/node";
import { LeaseSchema } from "@carillon-scheduler/client/v1";
import durableHandlers, { branches } from "./durable-handlers.js";
import { quiet, startServer } from "./server.js";

const server = await startServer();

/** Names that a program might choose. The library uses most of them internally. */
const ownNames = [
  ...["lease", "logFields", "token", "control", "guard", "logger", "timeout", "journal", "news", "log", "runEnded"],
  ...["carillon", "handler", "config", "prepare", "claim", "claimRequest", "openPlatform", "decodeResult"],
];
const mine = Object.fromEntries(ownNames.map((name) => [name, "mine"]));
const ownValuesOf = (object: object) => Object.fromEntries(ownNames.map((name) => [name, Reflect.get(object, name)]));

const oneAttempt = { retry: { maxAttempts: 1 } };
const hang = () => ({ signal: AbortSignal.timeout(120_000) });

/** Runs a worker until a function has ended. If the worker fails first, so does this. */
async function whileRunning<T>(worker: Worker, body: () => Promise<T>): Promise<T> {
  const stop = new AbortController();
  const ended = worker.run(stop.signal);
  try {
    return await Promise.race([body(), ended as Promise<never>]);
  } finally {
    stop.abort();
    await ended;
  }
}

/** Runs a job that has a step, a child and a wait, and returns its result. */
async function runBranches(carillon: Carillon, queue: string): Promise<unknown> {
  const job = await branches.enqueue(carillon, undefined, { queue, ...oneAttempt });
  await carillon.signalJob(job.id, "go", "signal");
  return job.result(hang());
}
const resultOfBranches = [1, "hello", "signal"];

const handlers: Record<string, Handler> = {
  plain: durableHandlers,
  isolated: isolate(new URL("./durable-handlers.js", import.meta.url), { mode: "thread" }),
};

for (const [name, handler] of Object.entries(handlers)) {
  test(`middleware may store any name on the execution of a handler that is ${name}`, async () => {
    const queue = `names-${name}`;
    const seen: unknown[] = [];
    const annotate: Middleware = (next) => async (execution, signal) => {
      const result = await next(Object.assign(execution, mine), signal);
      seen.push(ownValuesOf(execution));
      return result;
    };
    const worker = new Worker(server.client, { queues: [queue], logger: quiet, captureLogs: true, middleware: [annotate] }, handler);
    assert.deepEqual(await whileRunning(worker, () => runBranches(server.client, queue)), resultOfBranches);
    assert.deepEqual(seen.at(-1), mine);
  });
}

test("middleware may pass on an object that inherits from the execution, or a proxy", async () => {
  const derive: Middleware = (next) => (execution, signal) => next(Object.create(execution) as Execution, signal);
  const observe: Middleware = (next) => (execution, signal) => next(new Proxy(execution, {}), signal);
  const worker = new Worker(server.client, { queues: ["derived"], logger: quiet, middleware: [derive, observe] }, durableHandlers);
  assert.deepEqual(await whileRunning(worker, () => runBranches(server.client, "derived")), resultOfBranches);
});

test("a subclass of the worker and a client may store any name", async (t) => {
  class Annotated extends Worker {
    constructor(...args: ConstructorParameters<typeof Worker>) {
      super(...args);
      Object.assign(this, mine);
    }
  }
  const carillon = Object.assign(connect(server.address), mine);
  t.after(() => carillon.close());
  const worker = new Annotated(carillon, { queues: ["subclass"], logger: quiet, prefetch: 1 }, durableHandlers);
  assert.deepEqual(await whileRunning(worker, () => runBranches(carillon, "subclass")), resultOfBranches);
  assert.deepEqual([ownValuesOf(worker), ownValuesOf(carillon)], [mine, mine]);
});

test("the library calls the overrides of a kind, of a client and of its services", async (t) => {
  const calls: string[] = [];
  class Observed extends Kind<void, number> {
    override job(...args: Parameters<Kind<void, number>["job"]>) {
      calls.push("job");
      return super.job(...args);
    }
    override result(...args: Parameters<Kind<void, number>["result"]>) {
      calls.push("result");
      return super.result(...args);
    }
  }
  class Client extends Carillon {
    override waitForJob(...args: Parameters<Carillon["waitForJob"]>) {
      calls.push("waitForJob");
      return super.waitForJob(...args);
    }
  }
  const carillon = new Client([createConnectTransport({ baseUrl: `http://${server.address}` })]);
  t.after(() => carillon.close());
  const { journals } = carillon;
  const signalJob: typeof journals.signalJob = (...args) => (calls.push("signalJob"), journals.signalJob(...args));
  Object.assign(carillon, { journals: { ...journals, signalJob } });
  const answer = Object.assign(new Observed("answer", { queue: "overrides" }), { decodeResult: "mine" });
  const job = await answer.enqueue(carillon, undefined);
  await carillon.signalJob(job.id, "unused");
  const worker = new Worker(server.client, { queues: ["overrides"], logger: quiet }, route(answer.handle(() => 42)));
  assert.equal(await whileRunning(worker, () => job.result(hang())), 42);
  assert.deepEqual(calls, ["job", "signalJob", "result", "waitForJob"]);
});

test("a worker of one copy of the library runs the handlers and the client of another", async (t) => {
  const required = createRequire(import.meta.url)("../cjs/node.js") as typeof sdk;
  const carillon = connect(server.address);
  t.after(() => carillon.close());
  const worker = new required.Worker(carillon, { queues: ["copies"], logger: quiet, prefetch: 1 }, durableHandlers);
  assert.deepEqual(await whileRunning(worker, () => runBranches(carillon, "copies")), resultOfBranches);
});

test("exported objects use no name that their declarations do not publish", () => {
  const execution = new Execution(create(LeaseSchema));
  const objects: [file: string, object][] = [
    ["execution", execution],
    ["logs", execution.log],
    ["worker", new Worker(server.client, { queues: ["q"] }, () => {})],
    ["client", server.client],
    ["kind", new Kind("k")],
    ["consumer", new sdk.Consumer(server.client, { name: "c" }, () => {})],
    ["durable/types", new sdk.Suspended()],
    ["testing", server],
  ];
  for (const [file, object] of objects) {
    const type = object.constructor.name;
    const declarations = readFileSync(new URL(`../src/${file}.d.ts`, import.meta.url), "utf8");
    const [declaration] = new RegExp(`^export declare class ${type}\\b.*?^}`, "ms").exec(declarations)!;
    const names = [object, Object.getPrototypeOf(object) as object].flatMap((one) => Object.getOwnPropertyNames(one));
    const isPublished = (name: string) => new RegExp(`^ +(readonly |get )?${name}\\b`, "m").test(declaration);
    assert.deepEqual(names.filter((name) => !["constructor", "stack"].includes(name) && !isPublished(name)), [], type);
  }
});
