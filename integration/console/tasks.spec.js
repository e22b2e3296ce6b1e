// From the overview to a task's figures, its slowest runs and its failures.
import { MARKUP, expect, findings, signIn, test } from "./fixtures.js";
import { startShop } from "./shop.js";

/** Reloads the page until `check` passes, because figures are counted in the background. */
const whenCounted = (page, check) => expect(async () => (await page.reload(), check())).toPass({ timeout: 60_000 });
const NOW = { timeout: 1000 };

test("after a deploy, the overview leads to the slow task and to the failing line", async ({ page, checkPage, refresh }) => {
  const shop = await startShop();
  const attention = page.getByRole("region", { name: "What needs attention" });
  const link = (name) => page.getByRole("link", { name, exact: true });
  try {
    await shop.run(10, { isDeployed: false });
    await signIn(page, `${shop.url}/console/`, shop.adminToken);
    await link("Tasks").click();
    await whenCounted(page, () => expect(page.getByRole("rowheader")).toHaveCount(4, NOW));
    await link("Overview").click();
    await whenCounted(page, () => expect(attention).toContainText("Nothing needs attention", NOW));
    await checkPage("overview-healthy");

    await shop.run(6, { isDeployed: true });
    await whenCounted(page, () => expect(attention).toContainText(/Failing\s+orders.reserve_stock.*Slower\s+invoices.render_pdf/s, NOW));
    await expect(attention).not.toContainText(/mail.send_receipt|search.index_product/);
    await checkPage("overview-attention");
    // The admin's reads of names are audited, so a refresh keeps what the page has.
    await refresh();
    await expect(attention).toContainText("invoices.render_pdf");
    await expect(attention).not.toContainText("(hidden)");

    await attention.getByRole("link", { name: "orders.reserve_stock" }).click();
    await expect(page.getByRole("region", { name: "Groups of failures" })).toContainText("shop/orders/tasks.py:48");
    await expect(page.getByRole("img", { name: /^Failure rate: \d/ })).toBeVisible();
    await checkPage("task-failing");
    await refresh();
    await expect(page.getByRole("img", { name: /^Failure rate: \d/ })).toBeVisible();

    await link("Overview").click();
    await attention.getByRole("link", { name: "invoices.render_pdf" }).click();
    await expect(page.getByRole("main")).toContainText("run time rose");
    await checkPage("task-slow");
    await page.getByRole("region", { name: "Slowest runs" }).getByRole("link", { name: "4.1 s" }).first().click();
    await expect(page.getByRole("region", { name: "Attempts" })).toContainText("4.1 s");
    await link("invoices.render_pdf").last().click();
    await link("Last day").click();
    await expect(page.getByRole("img", { name: /^Runs: \d+ runs, in steps of 1 h/ })).toBeVisible();

    await link("Tasks").first().click();
    await checkPage("tasks");
    await link("Run time").click();
    await expect(page.getByRole("rowheader").first()).toContainText("invoices.render_pdf");
    await page.getByLabel("Name contains").fill("MAIL");
    await page.keyboard.press("Enter");
    await expect(page.getByRole("rowheader")).toHaveText([/mail.send_receipt/]);
  } finally {
    await shop.stop();
  }
});

test("a group of failures is requeued, retried or cancelled alone", async ({ page, open, api, tenant, createJob, work, checkPage }) => {
  const task = `charge ${MARKUP}`;
  const fail = async (id, handler, errorLocation, nonRetryable) => {
    await createJob({ id, headers: { handler }, retry: { firstDelay: "3600s" } });
    await work({ failed: { error: `card ${id} declined`, errorType: `Declined${MARKUP}`, errorLocation, nonRetryable } });
  };
  const inState = async (state) => {
    const { executions = [] } = await api("ExecutionService/ListExecutions", { tenant, state: `EXECUTION_STATE_${state}` });
    return executions.map((execution) => execution.jobId).sort();
  };
  const group = (location) => page.getByRole("row", { name: location });
  const act = async (location, verb, confirmation, outcome) => {
    await group(location).getByRole("button", { name: verb }).click();
    await checkPage(`group-${verb.toLowerCase()}`);
    await page.getByRole("button", { name: confirmation }).click();
    await expect(page.getByRole("status")).toHaveText(outcome);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(task);
  };
  await fail("dead", task, "pay.py:12", true);
  await fail("retrying", task, "pay.py:12", false);
  await fail("other-line", task, "pay.py:99", false);
  await fail("other-task", "refund", "pay.py:12", true);

  await open("task", { name: task });
  await expect(group("pay.py:12")).toContainText(/2\s+1 retrying/);
  await expect(group("pay.py:12")).toContainText(`Declined${MARKUP}`);
  await group("pay.py:12").getByRole("rowheader").getByRole("link").click();
  await expect(page.getByRole("region", { name: "Executions" }).locator("tbody tr")).toHaveText([/retrying.*pay.py:12/s, /dead.*pay.py:12/s]);
  await page.goBack();

  await act("pay.py:12", "Requeue", "Requeue 1 dead letter", "1 dead letter requeued.");
  expect(await inState("DEAD")).toEqual(["other-task"]);
  await act("pay.py:12", "Cancel", "Cancel 1 execution", "1 execution cancelled.");
  expect(await inState("CANCELLED")).toEqual(["retrying"]);
  await act("pay.py:99", "Retry", "Retry 1 execution", "1 execution made ready.");
  expect(await inState("READY")).toEqual(["dead", "other-line"]);

  await open("dead-letters", { task: "refund" });
  await page.getByRole("button", { name: "Purge all" }).click();
  await page.getByRole("button", { name: "Purge 1 dead letter" }).click();
  await open("executions", { state: "pending", prefix: "other" });
  await page.getByRole("button", { name: "Cancel all" }).click();
  await page.getByRole("button", { name: "Cancel 1 execution" }).click();
  await expect(page.getByRole("status")).toHaveText("1 execution cancelled.");
  expect([await inState("DEAD"), await inState("READY")]).toEqual([[], ["dead"]]);
});

test("a task whose retries succeed still shows where it failed", async ({ page, open, createJob, work }) => {
  await createJob({ headers: { handler: "sync" }, retry: { firstDelay: "0.001s" } });
  await work({ failed: { error: "reset", errorLocation: "sync.py:7" } });
  await work({ succeeded: {} });
  await open("task", { name: "sync" });
  await whenCounted(page, () => expect(page.getByRole("region", { name: "Latest failed attempts" })).toContainText("sync.py:7", NOW));
});

test("a viewer without permission to read payloads sees figures but no names", async ({ page, open, tenant, createJob, work, signInAs }) => {
  await createJob({ id: "job", headers: { handler: "secret.task" } });
  await work({ failed: { error: "secret error", errorLocation: "secret.py:1", nonRetryable: true } });
  await signInAs("viewer", { tenants: [tenant] });
  await open("tasks");
  await whenCounted(page, () => expect(page.getByRole("row", { name: "(hidden)" })).toContainText("100%", NOW));
  for (const name of ["tasks", "executions", "dead-letters", ""]) {
    await open(name);
    expect(await page.content()).not.toContain("secret");
  }
  await (await findings(page)).getByRole("link", { name: `1 dead letter in ${tenant}` }).click();
  await expect(page.getByRole("heading", { name: "1 dead letter" })).toBeVisible();
});
