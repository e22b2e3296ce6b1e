import { MARKUP, expect, signIn, test } from "./fixtures.js";
import { startServer } from "./server.js";

test("the overview follows activity as it happens", async ({ page, open, createJob, work, checkPage, refresh }) => {
  await open("");
  await expect(page.getByText("Nothing is scheduled.")).toBeVisible();
  await expect(page.getByText("No recent failures")).toBeVisible();

  await createJob({ id: "welcome" });
  await work({ succeeded: {} });
  await createJob({ id: "invoice", retry: { maxAttempts: 1 } });
  await work({ failed: { error: MARKUP } });
  await createJob({ id: "yearly", schedule: { cron: { lines: ["0 0 1 1 *"] } } });

  // The page is not reloaded.
  await refresh();
  await expect(page.getByRole("img", { name: "Throughput: 1 succeeded" })).toBeVisible();
  await expect(page.getByRole("img", { name: "Failures: 1 failed attempt, 1 dead letter" })).toBeVisible();
  await expect(page.getByRole("img", { name: /^Lateness: Latest 99th percentile/ })).toBeVisible();
  await expect(page.getByRole("img", { name: /^Backlog: 0 ready/ })).toBeVisible();
  await expect(page.locator("#failures")).toContainText("invoice");
  await expect(page.locator("#next-runs")).toContainText("yearly");
  // Reading error text is audited, so live refresh leaves it out.
  await page.reload();
  await expect(page.locator("#failures")).toContainText(MARKUP);
  await checkPage("overview");

  await page.getByRole("link", { name: "6 hours" }).click();
  await expect(page).toHaveURL(/window=6h/);
  await page.getByRole("link", { name: "Show all tenants" }).click();
  await expect(page.getByRole("heading", { name: "Activity of all tenants" })).toBeVisible();
  await page.locator("#failures").getByRole("link", { name: "invoice" }).click();
  await expect(page).toHaveURL(/execution\?id=/);
});

test("the Live button pauses and resumes refreshing", async ({ page, open, refresh }) => {
  await open("");
  await page.getByRole("button", { name: "Live" }).click();
  await expect(page.getByRole("button", { name: "Live", pressed: false })).toBeVisible();
  await page.evaluate(() => {
    const fetch = window.fetch;
    window.fetches = 0;
    window.fetch = (...args) => (window.fetches++, fetch(...args));
  });
  await refresh();
  expect(await page.evaluate(() => window.fetches)).toBe(0);
  await page.getByRole("button", { name: "Live" }).click();
  await refresh();
  expect(await page.evaluate(() => window.fetches)).toBeGreaterThan(0);
});

test("an alarm appears with its remedy", async ({ page, checkPage, refresh }) => {
  const server = await startServer();
  try {
    await signIn(page, `${server.url}/console/`, server.adminToken);
    await page.getByRole("link", { name: "Overview" }).click();
    await expect(page.getByRole("link", { name: "No alarms" })).toBeVisible();
    for (let i = 0; i < 110; i++) await expect(server.call("JobService/ListJobs", {}, "wrong")).rejects.toThrow();
    await refresh();
    const alarm = page.getByRole("article");
    await expect(alarm).toContainText("A caller is being denied repeatedly");
    await expect(alarm).toContainText("What to do: Look for an expired token");
    await checkPage("overview-alarm");
  } finally {
    await server.stop();
  }
});

test("a viewer of one tenant sees its activity, without the cluster or error text", async ({ page, open, tenant, createJob, work, signInAs }) => {
  await createJob({ id: "invoice" });
  await work({ failed: { error: "card 4242 declined" } });
  await signInAs("viewer", { tenants: [tenant] });
  await open("");
  await expect(page.locator("#failures")).toContainText("invoice");
  await expect(page.getByRole("img", { name: /^Failures: 1 failed attempt/ })).toBeVisible();
  await expect(page.getByRole("region", { name: "Cluster" })).toHaveCount(0);
  await expect(page.getByRole("alert")).toHaveCount(0);
  expect(await page.content()).not.toContain("4242 declined");
});
