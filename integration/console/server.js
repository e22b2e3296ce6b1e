// Real servers for the tests, from the binary that `make build` writes.
import { spawn } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const binary = process.env.CARILLON ?? fileURLToPath(new URL("../../carillon", import.meta.url));

/** Starts a node and waits until it is ready. It enforces authentication unless `secured` is false. */
export async function startServer({ secured = true, listen = "127.0.0.1:0", args = [] } = {}) {
  const directory = await mkdtemp(join(tmpdir(), "carillon-console-"));
  const adminToken = secured ? randomBytes(32).toString("hex") : "";
  const flags = ["--listen", listen, "--data", join(directory, "data"), "--shards", "4", ...args];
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

/** Starts three nodes, whose cluster secret it writes to `directory`. Each accepts only its own admin token. */
export async function startCluster(directory, args) {
  const secretFile = join(directory, "cluster-secret");
  await writeFile(secretFile, randomBytes(32).toString("hex"), { mode: 0o600 });
  const addresses = await peerAddresses(3);
  const shared = ["--peers", addresses.map((address, i) => `n${i}=${address}`).join(), "--cluster-secret-file", secretFile, ...args];
  return Promise.all(addresses.map((listen, i) => startServer({ listen, args: ["--name", `n${i}`, ...shared] })));
}

/** Returns free addresses below the range from which the system and the Go tests take their ports, so that they stay free. */
async function peerAddresses(count) {
  const addresses = [];
  for (let port = randomInt(7100, 9900); addresses.length < count; port++) {
    const probe = createServer().listen(port, "127.0.0.1");
    if (await once(probe, "listening").catch(() => false)) addresses.push(`127.0.0.1:${port}`);
    await new Promise((resolve) => probe.close(resolve));
  }
  return addresses;
}
