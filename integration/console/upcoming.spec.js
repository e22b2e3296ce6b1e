// The upcoming load and the next runs.
import { MARKUP, expect, test } from "./fixtures.js";

test("the upcoming load names a spike and keeps its horizon and queue in the address", async ({ page, api, open, createJob, tenant, queue, checkPage }) => {
  await open("upcoming");
  await expect(page.getByRole("heading", { name: "Nothing is due in the next 24 hours" })).toBeVisible();

  const schedule = { cron: { lines: ["0 * * * *"], zone: "UTC" } };
  const items = Array.from({ length: 60 }, (_, i) => ({ job: { tenant, queue: `${queue}-hourly`, id: `usage-${i}`, schedule } }));
  await api("JobService/BatchCreateJobs", { items });
  await createJob({ id: "reminder", schedule: { delay: "172800s" } });
  await page.reload();
  await expect(page.getByText(/The busiest minute is .*:00, with 60 runs\. That is \d+ times the average/)).toBeVisible();
  await expect(page.getByRole("img", { name: /^Runs due per 15 minutes/ })).toBeVisible();
  await checkPage("upcoming");

  await page.getByRole("link", { name: "Next page" }).click();
  await expect(page.getByRole("row", { name: /reminder/ })).toContainText("One-shot");

  await page.getByRole("link", { name: "7 days" }).click();
  await page.getByLabel("Queue", { exact: true }).fill(queue);
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(new RegExp(`horizon=7d&queue=${queue}$`));
  await expect(page.getByRole("img", { name: "Runs due per hour: 1 run in total" })).toBeVisible();
  await page.getByRole("link", { name: "6 hours" }).click();
  await expect(page.getByRole("heading", { name: "Nothing is due in the next 6 hours" })).toBeVisible();
  await page.getByRole("link", { name: "reminder" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("reminder");
});

test("the upcoming load explains a bad filter", async ({ page, open }) => {
  await open("upcoming", { queue: MARKUP });
  await expect(page.getByRole("alert")).toContainText("The queue");
  await expect(page.getByLabel("Queue", { exact: true })).toHaveValue(MARKUP);
  await open("upcoming", { horizon: MARKUP });
  await expect(page.getByRole("main")).toContainText("use 6h, 24h or 7d");
});

test("a viewer of one queue sees the upcoming load of only that queue", async ({ page, open, createJob, signInAs, tenant, queue }) => {
  await createJob({ id: "letter", schedule: { delay: "3600s" } });
  await createJob({ id: "secret", queue: `${queue}-other`, schedule: { delay: "3600s" } });
  await signInAs("viewer", { tenants: [tenant], queues: [queue] });
  await open("upcoming");
  await expect(page.getByRole("alert")).toContainText("Enter a queue");
  await open("upcoming", { queue });
  await expect(page.getByRole("img", { name: /: 1 run in total/ })).toBeVisible();
  await expect(page.getByRole("main")).not.toContainText("secret");
});
