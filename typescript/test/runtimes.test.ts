// Workers on Bun, on Deno and on Node.js with flags. `.ci/install-tools` installs Bun and Deno.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { durationFromMs } from "@carillon-scheduler/client/node";
import { expectProbe, probeOf } from "./probe.js";
import { Queue, type ProgramOptions } from "./queue.js";
import { startVirtualServer } from "./server.js";

const directory = resolve("../bin/.runtimes/node_modules/.bin");
const server = await startVirtualServer();
const [node, deno, bun] = [process.execPath, `${directory}/deno`, `${directory}/bun`];
const skip = ![deno, bun].every(existsSync) && "the runtimes are missing; run .ci/install-tools";
const offline = { DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };

const runtimes = { Bun: [bun, "--no-install"], Deno: [deno, "run", "--allow-all", "--cached-only"] };
const flagged: Record<string, [string[], NodeJS.ProcessEnv?]> = {
  "node --use-system-ca": [[node, "--use-system-ca", "--tls-min-v1.3"]],
  "NODE_OPTIONS=--use-system-ca": [[node], { NODE_OPTIONS: "--use-system-ca" }],
  "node --disallow-code-generation-from-strings": [[node, "--disallow-code-generation-from-strings", "--max-old-space-size=500"]],
};

function spawn(q: Queue, runtime: string[], options: ProgramOptions, env: NodeJS.ProcessEnv = {}) {
  return q.spawn(options, { ...offline, ...env }, undefined, runtime);
}

for (const [name, [runtime, env]] of [...Object.entries(flagged), ...Object.entries(runtimes).map(([k, v]) => [k, [v]] as const)]) {
  test(`with ${name}, a handler that blocks the event loop keeps its lease, and the probe responds`, { skip }, async (t) => {
    const q = new Queue(t, server);
    const id = await q.add("block", { attemptTimeout: durationFromMs(3_600_000) });
    const worker = spawn(q, [...runtime], { healthAddress: "127.0.0.1:0" }, env);
    await q.blocked();
    assert.doesNotMatch(q.log, /lose its leases/);
    await q.expectRenewals(id);
    await expectProbe(await probeOf(q), 200, /ok/);
    q.unblock();
    await q.reaches(id, "SUCCEEDED");
    process.kill(worker.pid, "SIGTERM");
    assert.deepEqual(await worker.ended, [0, null]);
  });
}

for (const [name, [runtime, env]] of Object.entries(flagged)) {
  test(`with ${name}, isolated handlers run`, { skip }, async (t) => {
    for (const mode of ["process", "thread"] as const) {
      const q = new Queue(t, server);
      spawn(q, runtime, { mode }, env);
      assert.equal(await q.run("echo", mode), mode);
    }
  });
}

for (const [name, runtime] of Object.entries(runtimes)) {
  for (const mode of ["process", "thread"] as const) {
    test(`with ${name}, a ${mode} runs jobs, crashes alone, and is killed with its subprocess`, { skip }, async (t) => {
      const q = new Queue(t, server);
      const worker = spawn(q, runtime, { mode, killAfterMs: 0 });
      assert.deepEqual(await q.run("echo", { text: "é".repeat(100_000) }), { text: "é".repeat(100_000) });
      assert.equal((await q.reaches(await q.add("fatal", { retry: { maxAttempts: 2 } }), "DEAD")).error, "outer: inner");
      await q.reaches(await q.add("snooze"), "RETRYING");
      assert.equal(await q.run("durable"), "recorded");
      assert.match((await q.reaches(await q.add("exit"), "DEAD")).error, /exited with code 3/);
      assert.match((await q.reaches(await q.add("uncaught"), "DEAD")).error, /nobody catches this/);
      const id = await q.add("blockWithSubprocess");
      const subprocess = await q.blocked();
      await server.client.executions.cancelExecution({ id });
      await q.dies(subprocess);
      await q.reaches(id, "CANCELLED");
      await q.run("identity");
      process.kill(worker.pid, "SIGTERM");
      assert.deepEqual(await worker.ended, [0, null]);
    });
  }

  test(`with ${name}, a worker follows HTTP_PROXY`, { skip }, async (t) => {
    const proxy = createServer();
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    t.after(() => proxy.close().closeAllConnections());
    // Unlike 127.0.0.1, this name of the server is not exempt from proxies.
    const address = server.address.replace("127.0.0.1", "0.0.0.0");
    const env = { HTTP_PROXY: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, NO_PROXY: "other.test" };
    spawn(new Queue(t, server), runtime, { address }, env);
    const [{ url }] = (await once(proxy, "request", { signal: AbortSignal.timeout(120_000) })) as [{ url: string }];
    assert.equal(url, `http://${address}/carillon.v1.ClusterService/GetClock`);
  });

  test(`with ${name}, a blocked process dies with its worker`, { skip }, async (t) => {
    const q = new Queue(t, server);
    await q.add("block");
    const worker = spawn(q, runtime, { mode: "process" });
    const child = await q.blocked();
    process.kill(worker.pid, "SIGKILL");
    await q.dies(child);
  });

  test(`with ${name}, the time since the process started does not count towards a job's timeout`, { skip }, async (t) => {
    const q = new Queue(t, server);
    q.spawn({}, offline, "dist/test/aged-program.js", runtime);
    const id = await q.add("pause", { attemptTimeout: durationFromMs(600_000) });
    await q.reaches(id, "SUCCEEDED");
  });
}

test("a program that is compiled to one executable is told that it cannot start processes", { skip }, async (t) => {
  const { dir } = new Queue(t, server);
  const run = (file: string, ...args: string[]) => promisify(execFile)(file, args, { cwd: dir, env: { ...process.env, ...offline } });
  writeFileSync(`${dir}/main.js`, `import { isolate } from ${JSON.stringify(resolve("dist/src/node.js"))}; isolate("/tasks.js");`);
  await run(bun, "build", "--compile", "main.js", "--outfile", "app");
  await assert.rejects(run(`${dir}/app`), /error: isolate: a program that is compiled to one executable .* use mode: "thread"/);
});
