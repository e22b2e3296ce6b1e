// Why work waits: explanations, the warning about workers, and pause rules.
import { MARKUP, expect, findings, test } from "./fixtures.js";

test("a waiting job and its execution name each cause and its command", async ({ page, open, api, queue, createJob, work, refresh, checkPage }) => {
  await createJob({ id: "report" });
  await open("job", { id: "report" });
  await expect(page.locator(".explanation")).toContainText(`carillon work --queue ${queue} -- COMMAND`);
  await open("");
  await (await findings(page)).getByRole("link", { name: queue }).click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText(queue);

  await work();
  await open("");
  await expect((await findings(page)).getByRole("link", { name: queue })).toHaveCount(0);
  await open("workers", { queue });
  await expect(page.getByRole("row", { name: "worker-1" })).toContainText("Busy");

  await createJob({ id: "invoice" });
  await api("QueueService/CreateQueue", { queue: { name: queue, paused: true, pauseReason: MARKUP } });
  await open("job", { id: "invoice" });
  await expect(page.locator(".explanation")).toContainText([`carillon queues resume ${queue}`, "is busy"]);
  await checkPage("job-explanations");
  await page.getByRole("region", { name: "Timeline" }).getByRole("link").click();
  await expect(page.locator(".explanation")).toContainText([`carillon queues resume ${queue}`, "is busy"]);
  await api("QueueService/UpdateQueue", { name: queue, queue: { paused: false } });
  await refresh();
  await expect(page.locator(".explanation")).toHaveText([/is busy/]);
});

test("a pause rule is created, found from a job that it pauses, and deleted", async ({ page, open, api, tenant, createJob, signInAs, checkPage }) => {
  await createJob({ id: "report", labels: { db: "orders", team: "a" }, schedule: { delay: "3600s" } });
  await createJob({ id: "other", labels: { db: "orders" }, schedule: { delay: "3600s" } });
  await open("pause-rules");
  await page.getByRole("link", { name: "Create a rule" }).click();
  await page.getByLabel("ID", { exact: true }).fill("no spaces");
  await page.getByLabel("Labels").fill("db=orders\n\nteam\n");
  await page.getByLabel("Reason").fill(MARKUP);
  await page.getByRole("button", { name: "Pause the matching jobs" }).click();
  await expect(page.getByRole("alert")).toContainText("The ID");
  await checkPage("pause-rule-create");
  await page.getByLabel("ID", { exact: true }).fill(tenant);
  await page.getByRole("button", { name: "Pause the matching jobs" }).click();
  await expect(page.getByRole("row", { name: tenant })).toContainText(MARKUP);
  expect((await api("PauseService/GetPauseRule", { id: tenant })).rule).toMatchObject({ tenant, label: ["db=orders", "team"] });
  await checkPage("pause-rules");

  await page.getByRole("link", { name: `Jobs that match ${tenant}` }).click();
  await expect(page.getByRole("rowheader")).toHaveText([/report/]);
  await page.getByRole("link", { name: "report" }).click();
  await page.getByRole("link", { name: "Open the rule" }).click();
  await page.getByRole("button", { name: `Delete ${tenant}` }).click();
  await page.getByRole("button", { name: "Delete the rule" }).click();
  await expect(page.getByRole("status").filter({ hasText: "was deleted" })).toBeVisible();
  expect((await api("JobService/GetJob", { tenant, id: "report" })).job.stoppedBy).toBeUndefined();

  await api("PauseService/CreatePauseRule", { rule: { id: `${tenant}-own`, tenant, label: ["db"] } });
  await api("PauseService/CreatePauseRule", { rule: { id: `${tenant}-foreign`, tenant: `${tenant}-2`, label: ["db"] } });
  await signInAs("viewer", { tenants: [tenant] });
  await open("pause-rules");
  await expect(page.getByRole("rowheader")).toHaveText([`${tenant}-own`]);
  await expect(page.getByRole("main").getByRole("button")).toHaveCount(0);
  await expect(page.getByRole("link", { name: "Create a rule" })).toHaveCount(0);
});
