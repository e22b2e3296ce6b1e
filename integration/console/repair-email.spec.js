// The way from the email about a failed workflow to its repair.
import { expect } from "./fixtures.js";
import { test } from "./mail.js";
import { STEPS, editSteps, failSecondItem } from "./repair.js";

test("the email leads to the failed item, and the run resumes with a corrected step", async ({ page, server, api, tenant, createJob, work, startSender }) => {
  const connection = ["--addr", server.url, "--token-file", "token", "--tenant", tenant, "--consumer", tenant, "--state-dir", "state"];
  const awaitFailure = await startSender(["notify", ...connection, "--mail-to", "ops@example.org"], { token: server.adminToken });
  const consumers = async () => ((await api("EventService/ListEventConsumers")).consumers ?? []).map(({ name }) => name);
  await expect.poll(consumers).toContain(`${tenant}-email`);
  await createJob({ id: "billing", schedule: { cron: { lines: ["0 2 29 2 *"], zone: "UTC" } }, steps: STEPS });
  await api("JobService/TriggerJob", { tenant, id: "billing" });
  const failed = await failSecondItem(work);

  const { subject, text } = await awaitFailure();
  expect(subject).toContain("billing");
  expect(text).toMatch(/^Step: charge\r?\nItem: .*"grace"/m);
  await page.goto(text.match(/^Step page: (http:\/\/127\.0\.0\.1:\S+)/m)[1]);
  await page.getByLabel("Token").fill(server.adminToken);
  await page.getByRole("button", { name: "Sign in" }).click();
  await expect(page.getByRole("main")).toContainText('"grace"');
  await expect(page.getByRole("main")).toContainText("the gateway is retired");

  await page.getByRole("link", { name: "Open the run" }).click();
  await editSteps(page, "retired", "current");
  await page.getByRole("button", { name: "Resume the run" }).click();
  await expect(page.getByRole("main")).toContainText("Adopted version 2 of the job.");
  expect(await work({ succeeded: {} })).toMatchObject({ executionId: failed.executionId, payload: failed.payload, headers: { gateway: "current" } });
  expect((await work({ succeeded: {} })).headers["carillon-step"]).toBe("report");
  await page.reload();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Succeeded");
});
