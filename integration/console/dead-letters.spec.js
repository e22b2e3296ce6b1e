// Dead letters: their groups, and requeuing or purging them in bulk.
import { MARKUP, expect, test as base, unfoldFilters } from "./fixtures.js";

const test = base.extend({
  /** Makes one dead letter for each error. */
  fail: ({ createJob, work }, use) =>
    use(async (...errors) => {
      for (const error of errors) {
        await createJob({});
        await work({ failed: { error, nonRetryable: true } });
      }
    }),
  /** Returns the errors of the tenant's dead letters, in order. */
  deadErrors: ({ api, tenant }, use) =>
    use(async () => {
      const { executions = [] } = await api("ExecutionService/ListExecutions", { tenant, state: "EXECUTION_STATE_DEAD" });
      return executions.map((execution) => execution.error ?? "").sort();
    }),
});

test("a group is requeued without later arrivals or similar errors, and only once", async ({ page, open, fail, work, deadErrors, checkPage }) => {
  await fail("order 1 not found", "order 22 not found", "order 333 not found", "order 4 not found in the archive", MARKUP, "");
  await open("dead-letters");
  await expect(page.getByRole("heading", { name: "6 dead letters" })).toBeVisible();
  await expect(page.getByRole("rowheader")).toHaveCount(4);
  await expect(page.getByRole("rowheader", { name: MARKUP })).toBeVisible();
  await checkPage("dead-letters");

  await page.getByRole("link", { name: "order * not found", exact: true }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("3 dead letters with this error");
  await expect(page.locator("tbody code")).toHaveText(["order 333 not found", "order 22 not found", "order 1 not found"]);
  await checkPage("dead-letter-group");

  await page.getByRole("button", { name: "Requeue all" }).click();
  await expect(page.getByRole("heading", { name: "Requeue 3 dead letters?" })).toBeVisible();
  await fail("order 5 not found");
  const [requeue] = await Promise.all([page.waitForRequest(/dead-letters-requeue/), page.getByRole("button", { name: "Requeue 3" }).click()]);
  await expect(page.getByRole("status")).toHaveText("3 dead letters requeued.");
  expect(await deadErrors()).toEqual(["", MARKUP, "order 4 not found in the archive", "order 5 not found"]);

  await work({ failed: { error: "order 1 not found", nonRetryable: true } });
  expect((await page.request.fetch(requeue, { maxRedirects: 0 })).status()).toBe(303);
  expect(await deadErrors()).toHaveLength(5);
});

test("a purge takes one group or all that the filters match, after a preview", async ({ page, open, fail, deadErrors, checkPage }) => {
  await fail("HTTP 503 from billing", "HTTP 504 from billing", "HTTP 503 from mail", "");
  await open("dead-letters");
  await page.getByRole("row", { name: "No error message" }).getByRole("button", { name: "Purge" }).click();
  await page.getByRole("button", { name: "Purge 1 dead letter" }).click();
  await expect(page.getByRole("heading", { name: "3 dead letters" })).toBeVisible();

  await unfoldFilters(page);
  await page.getByLabel("Error contains").fill("billing");
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(/error=billing/);
  await page.getByRole("button", { name: "Purge all" }).click();
  await expect(page.getByRole("main")).toContainText("HTTP 504 from billing");
  await checkPage("dead-letters-purge");
  await page.getByRole("link", { name: "Go back" }).click();
  expect(await deadErrors()).toHaveLength(3);

  await page.getByRole("button", { name: "Purge all" }).click();
  await page.getByRole("button", { name: "Purge 2 dead letters" }).click();
  await expect(page.getByRole("heading", { name: /No dead letters of .* match/ })).toBeVisible();
  expect(await deadErrors()).toEqual(["HTTP 503 from mail"]);

  await page.getByLabel("Before").fill(MARKUP);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("neither a time");
});

test("a requeue says when it left some dead letters, and a preview when none are left", async ({ page, open, api, tenant, queue, fail }) => {
  await fail("no luck");
  await api("QueueService/UpdateQueue", { name: queue, queue: { draining: true } });
  await open("dead-letters");
  await page.getByRole("button", { name: "Requeue: no luck" }).click();
  await page.getByRole("button", { name: "Requeue 1" }).click();
  await expect(page.getByRole("status")).toContainText([/0 of 1 dead letter requeued/, /draining/]);

  await api("ExecutionService/PurgeDeadLetters", { filter: { tenant } });
  await page.getByRole("button", { name: "Requeue all" }).click();
  await expect(page.getByRole("heading", { name: "Nothing to requeue" })).toBeVisible();
  await expect(page.getByRole("main").getByRole("button")).toHaveCount(0);
});

test("a tenant without dead letters points to those that have some", async ({ page, open, tenant, fail, signInAs, checkPage }) => {
  await fail("no luck");
  await signInAs("viewer", { tenants: [`${tenant}*`] });
  await open("dead-letters", { tenant: `${tenant}-empty` });
  await expect(page.getByRole("heading", { name: "No dead letters" })).toBeVisible();
  await checkPage("dead-letters-empty");
  await page.getByRole("main").getByRole("link", { name: tenant }).click();
  await expect(page.getByRole("heading", { name: "1 dead letter" })).toBeVisible();
});

test("errors are hidden without permission, a viewer has no actions, and an operator of one queue has", async ({ page, open, queue, fail, signInAs }) => {
  await fail("card 4111 was declined", "secret");
  await signInAs("viewer");
  await open("dead-letters");
  await expect(page.getByRole("rowheader")).toHaveText("Hidden error");
  expect(await page.content()).not.toMatch(/declined|secret/);
  await expect(page.getByRole("button", { name: /Requeue|Purge/ })).toHaveCount(0);
  await page.getByRole("link", { name: "Hidden error" }).click();
  await expect(page.getByRole("rowheader")).toHaveCount(2);

  await signInAs("operator", { queues: [queue] });
  await open("dead-letters");
  await expect(page.getByRole("button", { name: "Requeue all" })).toHaveCount(0);
  await page.getByRole("button", { name: "Requeue: Failed" }).click();
  await page.getByRole("button", { name: "Requeue 2 dead letters" }).click();
  await expect(page.getByRole("status")).toHaveText("2 dead letters requeued.");
});

test("a set that is too large to count says so, and is purged completely", async ({ page, open, api, tenant, queue, checkPage }) => {
  // The dead letters of jobs with one {tag} are in one of the four shards, of which a count examines 5,000.
  const total = 5100;
  for (let made = 0; made < total; made += 850) {
    const jobs = Array.from({ length: 850 }, (_, i) => ({ job: { tenant, queue, id: `{one}-${made + i}` } }));
    await api("JobService/BatchCreateJobs", { items: jobs });
  }
  for (let failed = 0; failed < total; ) {
    const { leases = [] } = await api("WorkerService/Claim", { worker: "bulk", queues: [queue], maxExecutions: 500, lease: "300s", wait: "5s" });
    const items = leases.map(({ executionId, leaseToken }) => ({ executionId, leaseToken, failed: { error: "no luck", nonRetryable: true } }));
    if (items.length > 0) await api("WorkerService/Complete", { worker: "bulk", items });
    failed += leases.length;
  }
  await open("dead-letters");
  await expect(page.getByRole("heading", { name: "At least 5,000 dead letters" })).toBeVisible();
  await checkPage("dead-letters-many");
  await page.getByRole("link", { name: "Count all" }).click();
  await expect(page.getByRole("heading", { name: "5,100 dead letters" })).toBeVisible();
  await page.getByRole("link", { name: "no luck" }).click();
  await page.getByRole("link", { name: "Next page" }).click();
  await expect(page.getByRole("link", { name: "First page" })).toBeVisible();
  await expect(page.getByRole("rowheader")).toHaveCount(50);

  await open("dead-letters");
  await page.getByRole("button", { name: "Purge: no luck" }).click();
  await expect(page.getByRole("heading", { name: "Purge an unknown number of dead letters?" })).toBeVisible();
  await expect(page.getByText("Counting stopped at 5,000 dead letters. Every one that matches will be purged")).toBeVisible();
  await checkPage("dead-letters-purge-many");
  await page.getByRole("button", { name: "Purge all that match" }).click();
  await expect(page.getByRole("status")).toHaveText("5,100 dead letters purged.");
});
