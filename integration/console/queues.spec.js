// Queues and their workers.
import { MARKUP, expect, test } from "./fixtures.js";

const figure = (page, name) => page.locator(".stats > div", { has: page.getByText(name, { exact: true }) }).locator("dd").first();

test("a queue warns while work waits without a worker, and lists the worker that arrives", async ({ page, open, queue, createJob, work, checkPage }) => {
  for (let i = 0; i < 5; i++) await createJob({});
  await open("queues");
  const row = page.getByRole("row", { name: queue });
  await expect(row).toContainText("No workers");
  await expect(page.locator(".notice.bad")).toContainText(queue);
  await checkPage("queues");

  await row.getByRole("link", { name: queue }).click();
  await expect(page.getByText("no worker is serving this queue")).toBeVisible();
  await expect(figure(page, "Ready")).toHaveText("5");

  await work({ succeeded: {} }, { worker: "mailer" });
  await work({ failed: { error: "no luck", nonRetryable: true } });
  await work();
  await page.reload();
  for (const [name, count] of Object.entries({ Ready: "2", Running: "1", "Dead letters": "1", Workers: "2" })) {
    await expect(figure(page, name)).toHaveText(count);
  }
  await expect(page.getByText("no worker is serving this queue")).toHaveCount(0);
  await expect(page.getByText("demand for 3 slots")).toBeVisible();
  await expect(page.getByRole("rowheader", { name: "mailer" })).toBeVisible();
  await checkPage("queue");

  await work(); // a worker counts only for a minute after its last call
  await open("queues");
  await row.locator("a[href^=workers]").click();
  await expect(page.getByRole("rowheader")).toHaveText(["mailer", "worker-1"]);
  await checkPage("workers");
  await page.getByLabel("Name contains").fill("WORKER-");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("rowheader")).toHaveText(["worker-1"]);
  await open("workers", { queue: "nobody-serves-this" });
  await expect(page.getByRole("heading", { name: "No worker matches" })).toBeVisible();
  await open("workers", { queue: MARKUP });
  await expect(page.getByRole("alert")).toContainText("The queue");
});

test("a queue without settings is paused and resumed, and an old form changes nothing", async ({ page, open, api, queue, checkPage }) => {
  const settings = async () => (await api("QueueService/GetQueue", { name: queue })).queue;
  await open("queues");
  await page.getByLabel("Name of a queue").fill(queue);
  await page.keyboard.press("Enter");
  await expect(page.getByText("This queue has no settings")).toBeVisible();

  await page.getByText("Pause", { exact: true }).click();
  await page.getByLabel("Reason").fill(MARKUP);
  await page.getByLabel("Until").fill("2060-01-15T09:00");
  await page.getByLabel("Recurring runs missed").selectOption("latest");
  await checkPage("queue-pause");
  const [pause] = await Promise.all([page.waitForRequest(/queue-pause/), page.getByRole("button", { name: "Pause the queue" }).click()]);
  await expect(page.locator("#queue .notice.warn")).toContainText(MARKUP);
  const paused = await settings();
  expect(paused).toMatchObject({ paused: true, pausedBy: "admin-token", pauseUntil: "2060-01-15T14:00:00Z", resumeRule: "CATCH_UP_LATEST" });
  await checkPage("queue-paused");

  const submitAgain = async () => (await page.request.fetch(pause, { maxRedirects: 0 })).status();
  expect(await submitAgain()).toBe(303);
  expect(await settings()).toEqual(paused);

  await page.getByText("Resume", { exact: true }).click();
  await page.getByRole("button", { name: "Resume the queue" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Idle");
  expect(await submitAgain()).toBe(409);
  expect((await settings()).paused).toBeFalsy();
});

test("exact key limits are switched on and off", async ({ page, open, api, queue }) => {
  const exact = page.getByLabel("Exact key limits");
  for (const isOn of [true, false]) {
    await open("queue-limits", { name: queue });
    await expect(exact).toBeChecked({ checked: !isOn });
    await exact.setChecked(isOn);
    await page.getByRole("button", { name: "Save the limits" }).click();
    await expect(page.getByText("The limits are saved.")).toBeVisible();
    expect(Boolean((await api("QueueService/GetQueue", { name: queue })).queue.exactKeyLimits)).toBe(isOn);
  }
});

test("limits are set, corrected and removed without overwriting another change", async ({ page, open, api, queue, checkPage }) => {
  const settings = async () => (await api("QueueService/GetQueue", { name: queue })).queue;
  const concurrency = page.getByLabel("Concurrency", { exact: true });
  const rate = page.getByLabel("Rate", { exact: true });
  const save = () => page.getByRole("button", { name: "Save the limits" }).click();
  await open("queue", { name: queue });
  await page.getByRole("link", { name: "Change limits" }).click();
  await concurrency.fill("1000001");
  await rate.fill(MARKUP);
  await save();
  await expect(rate).toHaveAccessibleDescription(/is not a rate/);
  await checkPage("queue-limits");
  await rate.fill("5/10m");
  await save();
  await expect(concurrency).toHaveAccessibleDescription(/1,?000,?000/);
  await expect(rate).toHaveValue("5/10m");
  await concurrency.fill("1200");
  await save();
  await expect(page.locator("#queue-details")).toContainText("5/10 min");
  expect(await settings()).toMatchObject({ concurrency: 1200, startRate: { starts: 5, per: "600s" } });

  await page.getByRole("link", { name: "Change limits" }).click();
  await rate.clear();
  await save();
  await expect(page.getByRole("status")).toHaveText("The limits are saved.");
  expect((await settings()).startRate).toBeUndefined();

  await page.getByRole("link", { name: "Change limits" }).click();
  await expect(concurrency).toHaveValue("1,200");
  await api("QueueService/UpdateQueue", { name: queue, queue: { concurrency: 7 } });
  await save();
  await expect(page.getByRole("heading", { name: "It was changed in the meantime" })).toBeVisible();
  expect((await settings()).concurrency).toBe(7);
});

test("a retry policy is set, corrected and removed, and the queue's jobs follow it", async ({ page, open, api, queue, createJob, checkPage }) => {
  const policy = async () => (await api("QueueService/GetQueue", { name: queue })).queue.retry;
  const attempts = page.getByLabel("Maximum attempts");
  const save = () => page.getByRole("button", { name: "Save the policy" }).click();
  await createJob({ id: "a" });
  await open("queue", { name: queue });
  await page.getByRole("link", { name: "Change retries" }).click();
  await attempts.fill("1001");
  await page.getByLabel("Longest retry delay").fill("5m");
  await save();
  await expect(attempts).toHaveAccessibleDescription(/1 to 1000/);
  await checkPage("queue-retry");
  await attempts.fill("25");
  await save();
  await expect(page.locator("#queue-details")).toContainText("At most 25");
  expect(await policy()).toMatchObject({ maxAttempts: 25, maxDelay: "300s" });
  await open("job", { id: "a" });
  await page.getByRole("link", { name: "Settings and payload" }).click();
  await expect(page.getByRole("main")).toContainText("At most 25");

  await open("queue-retry", { name: queue });
  await expect(attempts).toHaveValue("25");
  for (const input of await page.getByRole("main").getByRole("textbox").all()) await input.clear();
  await save();
  await expect(page.getByRole("status")).toHaveText("The retry policy is saved.");
  expect(await policy()).toBeUndefined();
});

test("a viewer of one tenant sees a queue without its counts or actions", async ({ page, open, api, tenant, queue, createJob, signInAs }) => {
  await createJob({ id: "uses-the-queue" });
  await api("QueueService/CreateQueue", { queue: { name: queue, concurrency: 3, draining: true } });
  await signInAs("viewer", { tenants: [tenant] });
  await open("queues");
  await expect(page.getByRole("row", { name: queue })).toContainText("Counts are hidden");
  await page.getByRole("link", { name: queue }).click();
  await expect(page.getByText("new work is rejected")).toBeVisible();
  await expect(page.getByText("need permission to read all tenants")).toBeVisible();
  await expect(page.getByRole("main").getByText(/^(Pause|Change limits|Change retries)$/)).toHaveCount(0);
  expect((await open("queue-limits", { name: queue })).status()).toBe(403);
  expect((await open("queue-retry", { name: queue })).status()).toBe(403);
});
