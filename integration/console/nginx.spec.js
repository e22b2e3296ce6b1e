// The console behind nginx with its default settings, which rewrite Host and forward over HTTP/1.0.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, signIn, test as base } from "./fixtures.js";

/** Returns two different loopback addresses that are not in use. */
async function freeAddresses() {
  const listeners = [0, 1].map(() => createServer().listen(0, "127.0.0.1"));
  await Promise.all(listeners.map((listener) => once(listener, "listening")));
  const addresses = listeners.map((listener) => `127.0.0.1:${listener.address().port}`);
  await Promise.all(listeners.map((listener) => once(listener.close(), "close")));
  return addresses;
}

const test = base.extend({
  /** The addresses of nginx, by scheme. */
  nginx: async ({ server }, use) => {
    const directory = await mkdtemp(join(tmpdir(), "carillon-nginx-"));
    execFileSync(process.env.CARILLON ?? "../../carillon", ["certs", "create", "--dir", directory, "--host", "127.0.0.1"]);
    const [http, https] = await freeAddresses();
    const child = spawn("../nginx/run-nginx", [directory, new URL(server.url).host, http, https], { stdio: ["ignore", "ignore", "inherit"] });
    const exited = once(child, "exit");
    try {
      await expect.poll(() => fetch(`http://${http}/readyz`).then((response) => response.status, String)).toBe(200);
      await use({ http, https });
    } finally {
      child.kill("SIGKILL");
      await exited;
      await rm(directory, { recursive: true });
    }
  },
});

test.use({ ignoreHTTPSErrors: true, storageState: { cookies: [], origins: [] } });

for (const scheme of ["http", "https"]) {
  test(`a visitor signs in and pauses a job through nginx over ${scheme}`, async ({ page, nginx, server, api, tenant, createJob }) => {
    await createJob({ id: "report", schedule: { delay: "86400s" } });
    const url = `${scheme}://${nginx[scheme]}/console/`;
    await signIn(page, url, server.adminToken);
    await page.goto(`${url}job?tenant=${tenant}&id=report`);
    await page.locator("summary", { hasText: "Pause" }).click();
    await page.getByRole("button", { name: "Pause the job" }).click();
    await expect(page.getByRole("heading", { level: 1 })).toContainText("Paused");
    expect(page.url()).toContain(url);
    expect((await api("JobService/GetJob", { tenant, id: "report" })).job.pausedBy).toBe("admin-token");
  });
}
