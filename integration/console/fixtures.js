// What the tests share: one secured server, a tenant for each test, and the checks that every screen must pass.
import { test as base, expect } from "@playwright/test";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { startServer } from "./server.js";

export { expect };

/** Text that adds an element to a page that fails to escape it. checkPage and the end of each test look for that element. */
export const MARKUP = `"'></textarea><img class=injected src=x onerror=alert(1)><script>alert(1)</script>`;

/** The screen on which every page must be usable. */
export const PHONE = { width: 390, height: 844 };

const axeSource = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

const LOCAL_HOST = /^(127\.0\.0\.1|localhost|\w+\.test)$/;

const unique = (prefix) => `${prefix}-${randomBytes(3).toString("hex")}`;

/** Signs in through the form of the console at `consoleURL`. */
export async function signIn(page, consoleURL, token) {
  await page.goto(`${consoleURL}sign-in?next=workers`);
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByRole("button", { name: "Sign out" })).toBeVisible();
}

/** Returns everything that the overview says needs attention. The queues of other tests may have pushed some of it out of sight. */
export async function findings(page) {
  await page.locator("#attention details").evaluateAll((folded) => folded.forEach((details) => (details.open = true)));
  return page.locator("#attention .finding");
}

/** Opens "More filters", if the page has them and they are not open yet. */
export async function unfoldFilters(page) {
  const closed = page.locator("details:not([open])").getByText("More filters");
  if (await closed.count()) await closed.click();
}

/**
 * Runs in every page, and exposes the timer of its live refresh. window.refreshNow ends the current pause between two refreshes. It is
 * null during a refresh, and undefined on a page that is not live.
 */
function exposeRefreshTimer() {
  const REFRESH_MS = 5000; // as in the console's script
  const setTimer = window.setTimeout;
  window.setTimeout = (callback, ms, ...args) => {
    if (ms !== REFRESH_MS || window.refreshNow) return setTimer(callback, ms, ...args);
    window.refreshNow = () => {
      clearTimeout(timer);
      window.refreshNow = null;
      callback();
    };
    const timer = setTimer(window.refreshNow, ms);
    return timer;
  };
}

/**
 * Runs in a page, and describes what a visitor could read only by scrolling sideways, or not at all. The menu, the graph of a workflow
 * and a hex dump scroll by design.
 */
export function findOverflow() {
  const width = document.documentElement.clientWidth;
  const found = document.documentElement.scrollWidth > width ? ["the page scrolls sideways"] : [];
  for (const element of document.querySelectorAll("main *, header *")) {
    if (element.closest(".step-graph, .binary, .clip > *") || !element.checkVisibility()) continue;
    const { left, right } = element.getBoundingClientRect();
    const scrolls = element.matches(".scroll") && element.scrollWidth > element.clientWidth;
    const isClipped = element.closest(".feed li > *") !== null;
    if (scrolls || (!isClipped && (left < 0 || right > width))) found.push(element.outerHTML.slice(0, 120));
  }
  return found.slice(0, 5);
}

export const test = base.extend({
  server: [
    // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
    async ({}, use) => {
      const server = await startServer();
      await use(server);
      await server.stop();
    },
    { scope: "worker", timeout: 120_000 },
  ],

  // Each browser context starts signed in as the admin.
  storageState: async ({ adminSession }, use) => use(adminSession),
  adminSession: [
    async ({ browser, server }, use) => {
      const page = await browser.newPage({ storageState: undefined, timezoneId: "America/New_York" });
      await signIn(page, `${server.url}/console/`, server.adminToken);
      await use(await page.context().storageState());
      await page.close();
    },
    { scope: "worker", timeout: 120_000 },
  ],

  // A test fails on a script error, a violation of the content security policy, a dialog, a request to another host or a 500.
  page: async ({ page }, use) => {
    const faults = [];
    page.on("pageerror", (error) => faults.push(error.message));
    page.on("console", (message) => /Content Security Policy/i.test(message.text()) && faults.push(message.text()));
    page.on("dialog", (dialog) => (faults.push(`dialog: ${dialog.message()}`), dialog.dismiss()));
    page.on("request", (request) => LOCAL_HOST.test(new URL(request.url()).hostname) || faults.push(`request for ${request.url()}`));
    page.on("response", (response) => response.status() === 500 && faults.push(`status 500 from ${response.url()}`));
    await page.addInitScript(exposeRefreshTimer);
    await use(page);
    expect(faults).toEqual([]);
    await expect(page.locator(".injected")).toHaveCount(0);
  },

  /** The names of a tenant and a queue that only this test uses. */
  // eslint-disable-next-line no-empty-pattern
  tenant: ({}, use) => use(unique("acme")),
  // eslint-disable-next-line no-empty-pattern
  queue: ({}, use) => use(unique("mail")),

  /** Calls the API as the admin: api("JobService/GetJob", { tenant, id }). */
  api: ({ server }, use) => use(server.call),

  /** Creates a job in the test's tenant and queue, which is due now unless `spec` has a schedule. It returns the API's response. */
  createJob: ({ api, tenant, queue }, use) => use((spec) => api("JobService/CreateJob", { job: { tenant, queue, ...spec } })),

  /**
   * Waits for one execution of the queue and returns its lease. With an outcome, such as { succeeded: {} } or
   * { failed: { error: "boom" } }, it also completes the attempt.
   */
  work: ({ api, queue }, use) =>
    use(async (outcome, { from = queue, worker = "worker-1" } = {}) => {
      let lease;
      while (!lease) {
        lease = (await api("WorkerService/Claim", { worker, queues: [from], maxExecutions: 1, lease: "300s", wait: "5s" })).leases?.[0];
      }
      if (outcome) await api("WorkerService/CompleteExecution", { id: lease.executionId, leaseToken: lease.leaseToken, ...outcome });
      return lease;
    }),

  /** Opens a page for the test's tenant: open("job", { id: "report" }). The overview's name is "". */
  open: ({ page, server, tenant }, use) =>
    use((name, query = {}) => page.goto(`${server.url}/console/${name}?${new URLSearchParams({ tenant, ...query })}`)),

  /** Skips the wait for the page's next live refresh, and returns when that has finished. */
  refresh: ({ page }, use) =>
    use(async () => {
      await page.waitForFunction(() => window.refreshNow && (window.refreshNow(), true));
      await page.waitForFunction(() => Boolean(window.refreshNow));
    }),

  /** Signs in with a new token, whose name it returns: signInAs("viewer"), or signInAs("viewer", { readPayloads: true }). */
  signInAs: ({ page, server }, use) =>
    use(async (role, grant = {}) => {
      const name = unique(role);
      const grants = [{ role: `ROLE_${role.toUpperCase()}`, tenants: ["*"], queues: ["*"], ...grant }];
      await signIn(page, `${server.url}/console/`, (await server.call("AccessService/CreateToken", { name, grants })).secret);
      return name;
    }),

  /**
   * Checks the current page's accessibility in both themes, and that it fits a narrow screen. If SCREENSHOTS names a directory, it
   * saves NAME-light.png, NAME-dark.png and NAME-narrow.png there.
   */
  checkPage: ({ page }, use) =>
    use(async (name) => {
      const directory = process.env.SCREENSHOTS;
      const save = (variant) => directory && page.screenshot({ path: join(directory, `${name}-${variant}.png`), fullPage: true });
      const audit = async (options) => {
        // Describing the elements that pass would be much of the work.
        const violations = await page.evaluate(async (o) => (await window.axe.run({ ...o, resultTypes: ["violations"] })).violations, options);
        expect.soft(violations.flatMap((v) => v.nodes.map((node) => `${v.id}: ${v.help}: ${node.html.slice(0, 200)}`))).toEqual([]);
      };
      await expect(page.locator(".injected")).toHaveCount(0);
      // A refresh during the audit would remove the elements that it is looking at.
      await page.evaluate(() => sessionStorage.setItem("carillon-paused", "true"));
      await page.waitForFunction(() => window.refreshNow !== null);
      await page.evaluate(`${axeSource};undefined`);

      await page.emulateMedia({ colorScheme: "dark" });
      await save("dark");
      await audit({ runOnly: ["color-contrast"] });
      await page.emulateMedia({ colorScheme: "light" });
      await save("light");
      await audit({});

      const size = page.viewportSize();
      await page.setViewportSize(PHONE);
      await save("narrow");
      expect.soft(await page.evaluate(findOverflow), `what does not fit on a phone in ${name}`).toEqual([]);
      await page.setViewportSize(size);
      await page.evaluate(() => sessionStorage.removeItem("carillon-paused"));
    }),
});
