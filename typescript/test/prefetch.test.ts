import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { connect, durationFromMs, type Carillon, type Handler, type JobOptions } from "@carillon-scheduler/client/node";
import { Outcome, type ClaimRequest, type ClaimResponse } from "@carillon-scheduler/client/v1";
import { deliveryKey } from "../src/keys.js";
import { Prefetch } from "../src/prefetch.js";
import { Queue } from "./queue.js";
import { binary, eventually, startVirtualServer } from "./server.js";

/** Returns the state after many claims of a worker that ends `jobs` every 100 ms. */
function steady({ jobs = 20, roundTripMs = 10, busyMs = 1, limit = 250 }): Prefetch {
  const prefetch = new Prefetch(limit, 10);
  for (let i = 1; i <= 50; i++) {
    Array.from({ length: jobs }, () => prefetch.handlerEnded());
    prefetch.observe({ now: 100 * i, busyMs: busyMs * i, roundTripMs, hasPrefetched: true });
  }
  return prefetch;
}

for (const [name, load, target] of [
  ["is three round trips' worth of jobs", { jobs: 25 }, 7],
  ["is at least 25 ms' worth of jobs", { jobs: 25, roundTripMs: 1 }, 6],
  ["is at most 250 ms' worth of jobs", { jobs: 25, roundTripMs: 500 }, 62],
  ["is 0 for long jobs", { jobs: 1 }, 0],
  ["is 0 if no job ends", { jobs: 0, busyMs: 0 }, 0],
  ["is at most the limit", { jobs: 1000, limit: 40 }, 40],
  ["is 0 if the event loop needs too long for the jobs in the slots", { jobs: 5, roundTripMs: 25, busyMs: 100 }, 0],
] as const) {
  test(`the target ${name}`, () => assert.equal(steady(load).target, target));
}

test("a claim that finds no backlog ends prefetching", () => {
  const prefetch = steady({});
  prefetch.observe({ now: 5100, busyMs: 51, roundTripMs: undefined, hasPrefetched: false });
  assert.deepEqual([prefetch.target, prefetch.isActive], [0, false]);
});

test("a prefetched job may wait for 16 round trips, between 200 and 900 ms", () => {
  assert.deepEqual(
    [1, 25, 100].map((roundTripMs) => Math.round(steady({ roundTripMs }).maxWaitMs)),
    [200, 400, 900],
  );
});

const server = await startVirtualServer();
const jobs = 25;
const claimIn = <T>(message: object) => ((message as { claim?: T }).claim ?? message) as Partial<T>;

/** A default worker with one slot and a backlog, whose calls are slow enough for prefetching to pay. */
class Backlog {
  readonly queue: Queue;
  readonly claims: Partial<ClaimRequest>[] = [];
  readonly started: string[] = [];
  /** The ids of the executions that the worker has received and not started. */
  readonly waiting = new Set<string>();
  losesResponse: (claim: Partial<ClaimRequest>) => boolean = () => false;
  readonly #client: Carillon;

  constructor(t: TestContext) {
    this.#client = connect(server.address, { interceptors: [this.#intercept] });
    this.queue = new Queue(t, { address: server.address, client: this.#client });
  }

  readonly #intercept: Interceptor = (next) => async (request) => {
    const claim = claimIn<ClaimRequest>(request.message);
    if (!claim.claimId) {
      return next(request);
    }
    this.claims.push(claim);
    await sleep(20);
    const response = await next(request);
    if (this.losesResponse(claim)) {
      throw new ConnectError("lost", Code.Unavailable);
    }
    claimIn<ClaimResponse>(response.message).leases?.forEach((lease) => this.waiting.add(lease.executionId));
    return response;
  };

  async work(handler: Handler, options: JobOptions = {}, config = {}): Promise<void> {
    const job = { ...options, queue: this.queue.name };
    await server.client.jobs.batchCreateJobs({ items: Array.from({ length: jobs }, () => ({ job })) });
    await this.queue.advance(1);
    const record: Handler = (e, signal) => {
      this.waiting.delete(e.id);
      this.started.push(e.id);
      return handler(e, signal);
    };
    void this.queue.work(record, { concurrency: 1, ...config }).finally(() => this.#client.close());
  }

  async expectEachJobRanOnce(): Promise<void> {
    await eventually(
      () => this.started.length >= jobs,
      () => `all jobs have started\n${this.queue.log}`,
    );
    assert.equal(new Set(this.started).size, this.started.length);
  }

  get hasPrefetched(): boolean {
    return this.claims.some((claim) => claim.prefetch);
  }
}

test("a default worker prefetches, keeps to its concurrency, and counts a timeout from the handler's start", async (t) => {
  const backlog = new Backlog(t);
  let [running, peak, endedAt] = [0, 0, 0];
  const earlyTimeouts: boolean[] = [];
  const handler: Handler = async ({ [deliveryKey]: e }) => {
    if (e.isPrefetched) {
      earlyTimeouts.push(e.timeoutAt! < endedAt + durationMs(e.lease.attemptTimeout!));
    }
    peak = Math.max(peak, ++running);
    await sleep(1);
    running--;
    endedAt = performance.now();
  };
  await backlog.work(handler, { attemptTimeout: durationFromMs(600_000) });
  await backlog.expectEachJobRanOnce();
  assert.deepEqual([peak, new Set(earlyTimeouts)], [1, new Set([false])]);
});

test("a limit of 0 turns prefetching off", async (t) => {
  const backlog = new Backlog(t);
  await backlog.work(() => {}, {}, { prefetch: 0 });
  await backlog.expectEachJobRanOnce();
  assert.equal(backlog.hasPrefetched, false);
});

test("a job that waits behind a long one is released, and not claimed again without a free slot", async (t) => {
  const backlog = new Backlog(t);
  let id: string | undefined;
  await backlog.work(async (_, signal) => {
    [id] = backlog.waiting;
    await (id && once(signal, "abort"));
  });
  const isReleased = async () => (await backlog.queue.get(id!)).attempts[0]?.outcome === Outcome.RELEASED;
  await eventually(isReleased, () => "it is released");
  await backlog.queue.reaches(id!, "READY");
});

test("a job that waits behind a handler that blocks the event loop is released during the block", async (t) => {
  const backlog = new Backlog(t);
  let id: string | undefined;
  let isReleased = false;
  await backlog.work(() => {
    if (id === undefined) {
      [id] = backlog.waiting;
      for (const end = Date.now() + 60_000; id && !isReleased && Date.now() < end;) {
        isReleased = /released/i.test(execFileSync(binary, ["executions", "get", "--addr", server.address, id], { encoding: "utf8" }));
      }
    }
  });
  await backlog.expectEachJobRanOnce();
  assert.ok(isReleased);
  assert.equal((await backlog.queue.reaches(id!, "SUCCEEDED")).attempt, 1);
});

test("a claim that prefetches is repeated with the same numbers, and does not wait", async (t) => {
  const backlog = new Backlog(t);
  let lost: Partial<ClaimRequest> | undefined;
  backlog.losesResponse = (claim) => claim.prefetch! > 0 && (lost ??= claim) === claim;
  await backlog.work(() => {});
  await backlog.expectEachJobRanOnce();
  const { maxExecutions, prefetch, firstTry, wait } = backlog.claims.findLast((claim) => claim.claimId === lost!.claimId)!;
  assert.deepEqual([maxExecutions, prefetch, firstTry, durationMs(wait!)], [lost!.maxExecutions, lost!.prefetch, false, 0]);
});
