// The steps of repairing a failed workflow run, for tests that reach its failed item in different ways.
import { expect } from "./fixtures.js";

export const STEPS = [
  { name: "list" },
  { name: "charge", after: ["list"], forEach: "list", parallelism: 1, headers: { gateway: "retired" } },
  { name: "report", after: ["charge"] },
];

/** Works on a run of STEPS until it is a dead letter, and returns the lease of the item that failed. */
export async function failSecondItem(work) {
  await work({ succeeded: { result: btoa('["ada","grace","edsger"]') } });
  await work({ succeeded: {} });
  const failed = await work({ failed: { error: "the gateway is retired", nonRetryable: true } });
  await work({ succeeded: {} });
  return failed;
}

/** Goes from the page of a run to the job's editor, replaces a text in its steps, and comes back. */
export async function editSteps(page, text, replacement) {
  await page.getByRole("link", { name: "Edit the definition" }).click();
  const steps = page.getByRole("textbox", { name: "Steps" });
  await steps.fill((await steps.inputValue()).replaceAll(text, replacement));
  await page.getByRole("button", { name: "Save changes" }).click();
  await expect(page.getByRole("form", { name: "Repair" })).toContainText("The job has changed");
}

/** Starts on the page of the failed item, corrects its step, and checks that only that item and the report run. */
export async function repairFromItem(page, work, failed) {
  await page.getByRole("link", { name: "Open the run" }).click();
  await editSteps(page, "retired", "current");
  await page.getByRole("button", { name: "Resume the run" }).click();
  await expect(page.getByRole("main")).toContainText("Adopted version 2 of the job.");
  expect(await work({ succeeded: {} })).toMatchObject({ executionId: failed.executionId, payload: failed.payload, headers: { gateway: "current" } });
  expect((await work({ succeeded: {} })).headers["carillon-step"]).toBe("report");
  await page.reload();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Succeeded");
}
