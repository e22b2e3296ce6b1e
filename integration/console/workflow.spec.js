// A workflow run's graph, the items of a fan-out, and the pages of its steps.
import { MARKUP, expect, test } from "./fixtures.js";

const LONG_NAME = "report-".padEnd(64, "W");

test("a failed run leads to the failed item's logs, and resumes after a requeue", async ({ page, open, queue, work, checkPage, refresh }) => {
  const heading = page.getByRole("heading", { level: 1 });
  const step = (name) => page.getByRole("region", { name: "Steps" }).getByRole("group", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const items = page.getByRole("region", { name: "Items" }).locator("tbody tr");
  const steps = [
    { name: "list", payloadText: MARKUP },
    { name: "charge", after: ["list"], forEach: "list", parallelism: 1 },
    { name: LONG_NAME, after: ["charge"] },
    { name: "alert", after: ["list"], when: "failed" },
    { name: "archive", after: [LONG_NAME, "alert"] },
  ];
  await open("job-edit", { queue });
  await page.getByLabel("Cron expression").fill("0 2 29 2 *");
  await page.getByText("Workflow", { exact: true }).click();
  await page.getByLabel("Steps").fill(JSON.stringify(steps.slice(1)));
  await page.getByRole("button", { name: "Create job" }).click();
  await expect(page.locator(".field-error")).toHaveText(/^Step "charge" .*unknown step "list"/);
  await page.getByLabel("Steps").fill(JSON.stringify(steps));
  await page.getByRole("button", { name: "Create job" }).click();
  await link("Edit").click();
  await page.getByLabel("Priority").fill("7");
  await page.getByRole("button", { name: "Save changes" }).click();
  await expect(page.getByRole("heading", { name: "Workflow of 5 steps" })).toBeVisible();
  await page.getByRole("button", { name: "Run now" }).click();
  await expect(step("charge")).toContainText("Pending");

  expect(atob((await work({ succeeded: { result: btoa('["ada","<b>grace</b>","alan"]') } })).payload)).toBe(MARKUP);
  await work({ succeeded: {} });
  const failed = await work({ failed: { error: `card declined ${MARKUP}`, nonRetryable: true }, logs: [{ number: 1, text: "charging card 4242" }] });
  await work({ succeeded: {} });
  await page.reload();
  await expect(heading).toContainText("Dead");
  await expect(step("charge")).toContainText("2 of 3 items succeeded, 1 failed");
  await expect(step(LONG_NAME)).toContainText("Skipped");
  await checkPage("workflow-run");

  await step("charge").getByRole("link", { name: "charge", exact: true }).click();
  await expect(items).toHaveCount(3);
  await page.goBack();
  await link("Failed items of charge").click();
  await expect(items).toHaveText([/Item 1"<b>grace<\/b>".*card declined/s]);
  await checkPage("workflow-items");
  await link("Logs of item 1").click();
  await expect(page.getByRole("group", { name: "Log of attempt 1" })).toContainText("charging card 4242");
  await expect(page.getByRole("button", { name: /Requeue|Purge/ })).toHaveCount(0);

  await link("Open the run").click();
  await page.getByRole("button", { name: "Requeue" }).click();
  await expect(page.getByText("resumes from its failed steps")).toBeVisible();
  expect((await work({ succeeded: {} })).executionId).toBe(failed.executionId);
  await work({ succeeded: {} });
  await refresh();
  await expect(heading).toContainText("Succeeded");
  await expect(step("charge")).toContainText("3 of 3 items succeeded");
  const [name, logs] = await Promise.all([link(LONG_NAME).boundingBox(), link(`Logs of ${LONG_NAME}`).boundingBox()]);
  expect(name.x + name.width).toBeLessThan(logs.x);
});
