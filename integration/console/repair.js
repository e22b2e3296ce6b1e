// The steps of repairing a failed workflow run.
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
