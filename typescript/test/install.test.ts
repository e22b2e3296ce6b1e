// `make check-install` also installs from a fresh clone, where the build tools have to be downloaded first.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cp, mkdir, mkdtemp, readdir, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { binary } from "./server.js";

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

  const isSource = (path: string) => !/\/typescript\/(node_modules|dist|src\/gen|LICENSE)$/.test(path);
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
  assert.deepEqual((await readdir(join(app, "node_modules"))).filter((name) => /pg|sql/.test(name)), [], "no driver is installed");
});
