// Correcting the definition of a dead letter's job, and requeuing with it.
import { expect, test } from "./fixtures.js";
import { STEPS, editSteps, failSecondItem } from "./repair.js";

const schedule = { cron: { lines: ["0 2 29 2 *"], zone: "UTC" } };

test("a one-time run refuses a renamed step until that is repeated", async ({ page, open, createJob, work, checkPage }) => {
  await createJob({ steps: STEPS });
  await open("execution", { id: (await failSecondItem(work)).executionId });
  await page.getByRole("link", { name: "Open the run" }).click();
  await editSteps(page, "charge", "debit");
  await checkPage("workflow-repair");
  await page.getByRole("button", { name: "Resume the run" }).click();
  await expect(page.getByRole("main")).toContainText('step "charge" has succeeded for 2 of 3 items, but was removed or renamed');
  await page.goBack();
  await page.getByRole("checkbox", { name: "charge", exact: true }).check();
  await page.getByRole("button", { name: "Resume the run" }).click();
  await expect(page.getByRole("main")).toContainText("Repeated charge.");
  expect((await work()).headers).toMatchObject({ "carillon-step": "debit", "carillon-item": "0" });
});

test("a bulk requeue can use the current definitions", async ({ page, open, api, tenant, createJob, work }) => {
  const { id } = await createJob({ schedule });
  await api("JobService/TriggerJob", { tenant, id });
  await work({ failed: { nonRetryable: true } });
  await api("JobService/UpdateJob", { tenant, id, job: { payloadText: "corrected" } });
  await open("dead-letters");
  await page.getByRole("button", { name: "Requeue all" }).click();
  await page.getByLabel("Use the current definition").check();
  await page.getByRole("button", { name: "Requeue 1" }).click();
  expect(atob((await work()).payload)).toBe("corrected");
});
