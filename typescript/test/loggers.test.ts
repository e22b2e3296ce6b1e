import assert from "node:assert/strict";
import { Writable } from "node:stream";
import { test } from "node:test";
import { connect, Worker, type WorkerConfig } from "@carillon-scheduler/client/node";
import { pino } from "pino";
import winston from "winston";
import failing from "./failing.js";
import { Queue } from "./queue.js";
import { eventually, freePort, startVirtualServer } from "./server.js";

const server = await startVirtualServer();

const loggers: Record<string, (stream: Writable) => WorkerConfig["logger"]> = {
  pino: (stream) => pino(stream),
  "a child of pino": (stream) => pino(stream).child({ service: "mail" }),
  winston: (stream) => winston.createLogger({ transports: [new winston.transports.Stream({ stream })] }),
  "a child of winston": (stream) => winston.createLogger({ transports: [new winston.transports.Stream({ stream })] }).child({}),
};

/** Returns a stream for JSON lines, and a function that waits for the line with a message. */
function collect(): [Writable, (message: RegExp) => Promise<Record<string, string>>] {
  const lines: Record<string, string>[] = [];
  const stream = new Writable({
    write(chunk: Buffer, _, done) {
      lines.push(JSON.parse(chunk.toString()) as Record<string, string>);
      done();
    },
  });
  const waitFor = async (message: RegExp) => {
    const find = () => lines.find((line) => message.test(line.msg ?? line.message!));
    await eventually(() => find() !== undefined, () => `${message} is in ${JSON.stringify(lines)}`);
    return find()!;
  };
  return [stream, waitFor];
}

for (const [name, make] of Object.entries(loggers)) {
  test(`with ${name}, the line of a failure has the error and the job`, async (t) => {
    const [stream, waitFor] = collect();
    const q = new Queue(t, server);
    void q.work(failing, { logger: make(stream) });
    const id = await q.add("subclass");
    const { execution, job, task, error, stack } = await waitFor(/^attempt failed$/);
    assert.deepEqual({ execution, job, task, error }, { execution: id, job: (await q.get(id)).jobId, task: "subclass", error: "declined" });
    assert.match(stack!, /failing\.js:\d+/);
  });

  test(`with ${name}, the line of a failed claim has the reason`, async (t) => {
    const [stream, waitFor] = collect();
    const client = connect(`127.0.0.1:${await freePort()}`);
    const stop = new AbortController();
    const ended = new Worker(client, { queues: ["mail"], logger: make(stream) }, failing).run(stop.signal);
    t.after(() => {
      stop.abort();
      setImmediate(() => client.close());
      return ended;
    });
    assert.match((await waitFor(/^claim failed/)).error!, /ECONNREFUSED/);
  });
}
