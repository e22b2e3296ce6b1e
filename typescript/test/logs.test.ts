import assert from "node:assert/strict";
import { test } from "node:test";
import { durationFromMs, type Handler } from "@carillon-scheduler/client";
import { LogLevel, Outcome, type LogLine } from "@carillon-scheduler/client/v1";
import { eventually, quiet, startServer } from "./server.js";

const server = await startServer();

/** Runs one attempt of a job until its stored lines satisfy isDone, and returns them with the execution. */
async function run(
  queue: string,
  options: { captureLogs?: boolean; timeoutMs?: number },
  handler: Handler,
  isDone: (lines: LogLine[], finished: boolean) => boolean,
) {
  const carillon = server.client;
  const attemptTimeout = options.timeoutMs === undefined ? undefined : durationFromMs(options.timeoutMs);
  await carillon.jobs.createJob({ job: { id: queue, queue, attemptTimeout, retry: { maxAttempts: 1 } } });
  const id = (await carillon.executions.listExecutions({ jobId: queue })).executions[0]!.id;
  const stop = server.work({ queues: [queue], logger: quiet, captureLogs: options.captureLogs }, handler);
  let lines: LogLine[] = [];
  try {
    await eventually(
      async () => {
        const response = await carillon.executions.getExecutionLogs({ id });
        return isDone((lines = response.lines), response.finished);
      },
      () => `the logs of ${queue} are complete`,
    );
    return { lines, execution: (await carillon.executions.getExecution({ id })).execution! };
  } finally {
    await stop();
  }
}

test("lines arrive while the handler runs, and with its outcome", async () => {
  let release = () => {};
  const seen = new Promise<void>((resolve) => (release = resolve));
  const loop: Record<string, unknown> = {};
  loop.self = loop;
  const { lines } = await run(
    "live",
    { captureLogs: true },
    async ({ log }) => {
      log.info("sent", { to: "a b", n: 3n, tags: ["x"], cause: new Error("no") });
      await seen;
      log.error(`first\n${"é".repeat(2049)}`);
      log.warn("odd", { loop });
    },
    (lines, finished) => {
      if (lines.length > 0) release();
      return finished;
    },
  );
  assert.deepEqual(
    lines.map((line) => [line.level, line.text]),
    [
      [LogLevel.INFO, 'sent to="a b" n=3 tags=["x"] cause="Error: no"'],
      [LogLevel.ERROR, "first"],
      [LogLevel.ERROR, "é".repeat(2048)],
      [LogLevel.ERROR, "é"],
      [LogLevel.WARN, "odd [a value cannot be printed]"],
    ],
  );
});

test("a long log keeps its head, its tail and the number of omitted lines", async () => {
  const handler: Handler = ({ log }) => {
    for (let n = 1; n <= 1000; n++) log.info(String(n).padEnd(1024 - 32));
  };
  const { lines } = await run("long", { captureLogs: true }, handler, (_, finished) => finished);
  assert.deepEqual([lines.length, lines[15]!.number, lines[16]!.omittedBefore, lines.at(-1)!.text.trim()], [64, 16n, 936n, "1000"]);
});

test("lines after a timeout are stored, and the attempt stays timed out", async () => {
  const handler: Handler = async ({ log }, signal) => {
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    log.error("giving up");
    throw new Error("stopped");
  };
  const { lines, execution } = await run("late", { captureLogs: true, timeoutMs: 1000 }, handler, (lines) => lines.length > 0);
  assert.deepEqual([lines[0]!.text, execution.attempts.map((attempt) => attempt.outcome)], ["giving up", [Outcome.TIMED_OUT]]);
});

test("nothing is stored without captureLogs", async () => {
  const { execution } = await run("off", {}, ({ log }) => log.error("secret"), (_, finished) => finished);
  assert.equal(execution.hasLogs, false);
});
