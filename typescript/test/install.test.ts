// `make check-install` also installs from a fresh clone, where the build tools have to be downloaded first.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { build } from "esbuild";
import { Queue } from "./queue.js";
import { binary, startVirtualServer } from "./server.js";

const run = promisify(execFile);

const program = `
import "@carillon-scheduler/client/sql";
import "@carillon-scheduler/client/v1";
import "@carillon-scheduler/client/web";
import { Kind, route } from "@carillon-scheduler/client";
import { startServer } from "@carillon-scheduler/client/testing";

const server = await startServer();
const double = new Kind("double");
server.work({ queues: ["default"] }, route(double.handle((n) => 2 * n)));
const job = await double.enqueue(server.client, 21);
await server.advance(1);
console.log(await job.result());
await server.stop();
`;

/** A worker for Queue.spawn, whose tasks are in the same bundle, or with a mode in another. */
const worker = `
import { connect, isolate, work } from "@carillon-scheduler/client/node";
import handler from "./unruly.js";

const { address, mode, ...config } = JSON.parse(process.argv[2]);
work(connect(address), config, mode ? isolate(process.argv[1].replace(/worker(?=\\.\\w+$)/, "unruly"), { mode }) : handler);
`;

test("the package is packed and installed without Go or make, and runs a job outside the checkout", async (t) => {
  const dir = await mkdtemp(join(tmpdir(), "carillon-install-"));
  t.after(() => rm(dir, { recursive: true }));
  const [bin, source, app] = [join(dir, "bin"), join(dir, "checkout/typescript"), join(dir, "app")];
  await Promise.all([mkdir(bin), mkdir(app)]);
  for (const name of ["node", "npm", "sh"]) {
    await symlink((await run("sh", ["-c", `command -v ${name}`])).stdout.trim(), join(bin, name));
  }
  await symlink(resolve(binary), join(bin, "carillon"));
  const env = { ...process.env, PATH: bin, CARILLON_BINARY: undefined, npm_config_local_prefix: undefined };

  const isSource = (path: string) => !/\/typescript\/(node_modules|dist|src\/gen|LICENSE|THIRD_PARTY_NOTICES)$/.test(path);
  for (const name of ["typescript", "proto", "buf.yaml", "LICENSE"]) {
    await cp(resolve("..", name), join(dir, "checkout", name), { recursive: true, filter: isSource });
  }
  await symlink(resolve("node_modules"), join(source, "node_modules"));
  const archive = (await run("npm", ["pack", "--silent", "--pack-destination", app], { cwd: source, env })).stdout.trim();

  await writeFile(join(app, "package.json"), '{"private": true, "type": "module"}');
  await writeFile(join(app, "main.js"), program);
  await run("npm", ["install", "--prefer-offline", "--no-audit", `./${archive}`], { cwd: app, env });
  assert.equal((await run("node", ["main.js"], { cwd: app, env })).stdout, "42\n");
  assert.ok((await readdir(join(app, "node_modules/@carillon-scheduler/client"))).includes("LICENSE"));
  const notices = await readFile(join(app, "node_modules/@carillon-scheduler/client/THIRD_PARTY_NOTICES"), "utf8");
  for (const text of ["Buf Technologies", "The Connect Authors", "2008 Google Inc.", "Redistributions in binary form"]) {
    assert.ok(notices.includes(text), text);
  }
  assert.deepEqual((await readdir(join(app, "node_modules"))).filter((name) => /pg|sql/.test(name)), [], "no driver is installed");

  const server = await startVirtualServer();
  const runsJobs = (name: string, program: string, env = {}) =>
    t.test(name, async (t) => {
      const [blocking, isolated] = [new Queue(t, server), new Queue(t, server)];
      const id = await blocking.add("block");
      blocking.spawn({}, env, program);
      await blocking.blocked();
      await blocking.expectRenewals(id);
      blocking.unblock();
      await blocking.reaches(id, "SUCCEEDED");
      isolated.spawn({ mode: "process" }, env, program);
      assert.equal((await isolated.reaches(await isolated.add("fatal", { retry: { maxAttempts: 2 } }), "DEAD")).error, "outer: inner");
    });
  await writeFile(join(app, "worker.ts"), worker);
  await cp("test/unruly.ts", join(app, "unruly.ts"));

  const bundling = { absWorkingDir: app, bundle: true, minify: true, outdir: join(dir, "bundles") };
  for (const [format, extension] of [["esm", ".mjs"], ["cjs", ".cjs"]] as const) {
    await build({ ...bundling, entryPoints: ["worker.ts", "unruly.ts"], platform: "node", format, outExtension: { ".js": extension } });
    await runsJobs(`as a bundle in the format ${format}`, join(bundling.outdir, `worker${extension}`));
  }
  // This fails if the entry point imports a module of Node.js.
  await build({ ...bundling, entryPoints: ["@carillon-scheduler/client/web"], platform: "browser" });

  await writeFile(join(app, "package.json"), '{"private": true}');
  const flags = ["--strict", "--module", "commonjs", "--target", "es2022", "--typeRoots", resolve("node_modules/@types"), "--types", "node"];
  await run(resolve("node_modules/.bin/tsc"), [...flags, "worker.ts"], { cwd: app });
  await runsJobs("compiled to CommonJS", join(app, "worker.js"), { NODE_OPTIONS: "--no-experimental-require-module" });
});
