// Real servers for the tests, from the binary that `make build` writes.
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

const binary = process.env.CARILLON ?? fileURLToPath(new URL("../../carillon", import.meta.url));

/** Starts a node and waits until it is ready. It enforces authentication unless `secured` is false. */
export async function startServer({ secured = true, args = [] } = {}) {
  const directory = await mkdtemp(join(tmpdir(), "carillon-console-"));
  const adminToken = secured ? randomBytes(32).toString("hex") : "";
  const flags = ["--listen", "127.0.0.1:0", "--data", join(directory, "data"), "--shards", "4", ...args];
  if (secured) {
    await writeFile(join(directory, "admin.token"), adminToken, { mode: 0o600 });
    flags.push("--admin-token-file", join(directory, "admin.token"));
  }
  const child = spawn(binary, ["serve", ...flags], { stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(child, "exit");
  let log = "";
  child.stderr.on("data", (chunk) => (log += chunk));

  let address = "";
  while (!address) {
    if (child.exitCode !== null) throw new Error(`the server exited:\n${log}`);
    await sleep(50);
    address = (await readFile(join(directory, "data", "address"), "utf8").catch(() => "")).trim();
  }
  const url = `http://${address}`;
  return {
    url,
    adminToken,
    log: () => log,
    /** Calls the API, as in call("JobService/GetJob", { id }). */
    async call(procedure, request = {}, token = adminToken) {
      const headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) };
      const response = await fetch(`${url}/carillon.v1.${procedure}`, { method: "POST", headers, body: JSON.stringify(request) });
      const body = await response.json();
      if (!response.ok) throw Object.assign(new Error(`${procedure}: ${body.code}: ${body.message}`), { code: body.code });
      return body;
    },
    async stop() {
      child.kill("SIGKILL");
      await exited;
      await rm(directory, { recursive: true, force: true });
    },
  };
}
