// The lists of jobs and executions, and the search box.
import { MARKUP, expect, test, unfoldFilters } from "./fixtures.js";

const later = { delay: "86400s" };
const tab = (page, name) => page.getByRole("navigation", { name: "State" }).getByRole("link", { name, exact: true });
const rows = (page) => page.locator("tbody tr");
const jobIDs = (page) => page.locator("tbody th > a");

async function filter(page, values) {
  await unfoldFilters(page);
  for (const [label, value] of Object.entries(values)) await page.getByLabel(label, { exact: true }).fill(value);
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: "Filter" }).click()]);
}

async function search(page, query) {
  await page.getByRole("searchbox").fill(query);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

test("jobs are filtered by state, prefix, queue and labels in the address", async ({ page, open, api, tenant, queue, createJob, work, checkPage, refresh }) => {
  await open("jobs");
  await expect(page.getByRole("heading", { name: "No jobs yet" })).toBeVisible();

  const nightly = { cron: { lines: ["30 2 * * MON-FRI"], zone: "Europe/Berlin" } };
  await createJob({ id: "report-daily", schedule: nightly, labels: { team: "billing", env: "prod", tier: "1", zone: "eu" } });
  await createJob({ id: "report-hourly", schedule: { every: { interval: "3600s" } }, labels: { team: "billing", note: MARKUP } });
  await createJob({ id: "reminder", queue: `${queue}-2`, schedule: later });
  await createJob({ id: "welcome" });
  await work({ succeeded: {} });
  await api("JobService/PauseJob", { tenant, id: "report-hourly", reason: MARKUP });
  await refresh();
  await expect(jobIDs(page)).toHaveText(["reminder", "report-daily", "report-hourly", "welcome"]); // without a reload
  await expect(rows(page).nth(1)).toContainText("At 02:30 on weekdays, Europe/Berlin");
  await expect(rows(page).nth(3)).toContainText("Succeeded");
  await checkPage("jobs");

  await page.getByRole("link", { name: "team=billing" }).first().click();
  await expect(jobIDs(page)).toHaveText(["report-daily", "report-hourly"]);
  await filter(page, { "And label": "note" });
  await tab(page, "Paused").click();
  await expect(page).toHaveURL(/label=team%3Dbilling&label=note&state=paused&tenant=/);
  await expect(jobIDs(page)).toHaveText(["report-hourly"]);
  await tab(page, "Active").click();
  await expect(page.getByRole("heading", { name: "No jobs match" })).toBeVisible();
  await page.getByRole("link", { name: "Clear filters" }).click();
  await expect(jobIDs(page)).toHaveText(["reminder", "report-daily"]);
  await filter(page, { "ID starts with": "re", Queue: queue });
  await expect(jobIDs(page)).toHaveText(["report-daily"]);

  await filter(page, { Queue: MARKUP });
  await expect(page.getByRole("alert")).toContainText("The queue");
  await expect(page.getByLabel("Queue", { exact: true })).toHaveValue(MARKUP);
  await open("jobs", { state: "asleep" });
  await expect(page.getByRole("alert")).toContainText("use one of active, paused");
});

test("the pages of a list have 50 rows and show each once", async ({ page, open, api, tenant, queue }) => {
  const items = Array.from({ length: 51 }, (_, i) => ({ job: { tenant, queue, id: `job-${i}`, schedule: later } }));
  await api("JobService/BatchCreateJobs", { items });
  for (const name of ["jobs", "executions"]) {
    const ids = page.getByRole("link", { name: /^job-\d+$/ });
    await open(name, { queue, state: name === "jobs" ? "" : "pending" });
    const first = await ids.allTextContents();
    expect(first).toHaveLength(50);
    await page.getByRole("link", { name: "Next page" }).click();
    await expect(ids).toHaveCount(1);
    expect(first).not.toContain(await ids.textContent());
    await page.getByRole("link", { name: "First page" }).click();
    await expect(ids).toHaveCount(50);
  }
  await open("jobs", { page: "cut-off" });
  await expect(page.getByRole("alert")).toContainText("Go to the first page");
});

test("a search that ends early says so and can be continued", async ({ page, open, api, tenant, queue, checkPage }) => {
  // With the newest first, one page examines at most 64 times 200 jobs of a shard. The tag keeps these in one shard.
  for (let batch = 0; batch < 13; batch++) {
    const items = Array.from({ length: 1000 }, (_, i) => ({ job: { tenant, queue, id: `{other}${batch}-${i}`, schedule: later } }));
    await api("JobService/BatchCreateJobs", { items });
  }
  await open("jobs", { order: "newest", label: "team=none" });
  await expect(page.getByRole("heading", { name: "Nothing found so far" })).toBeVisible();
  await checkPage("jobs-unfinished");
  const more = page.getByRole("link", { name: "Continue searching" });
  while (await more.isVisible()) await Promise.all([page.waitForEvent("load"), more.click()]);
  await expect(page.getByRole("heading", { name: "No more jobs" })).toBeVisible();
});

test("executions are listed by state, and a viewer sees no errors", async ({ page, open, api, tenant, createJob, work, signInAs, checkPage }) => {
  await open("executions", { state: "running" });
  await expect(page.getByText("No worker is running anything")).toBeVisible();

  await createJob({ id: "sent", labels: { team: "mail" } });
  await work({ succeeded: {} });
  await createJob({ id: "bounced", retry: { maxAttempts: 1 }, labels: { team: "mail" } });
  await work({ failed: { error: `550 no such user ${MARKUP}` } });
  await createJob({ id: "flaky", retry: { firstDelay: "3600s" } });
  await work({ failed: { error: "connection reset by peer" } });
  await createJob({ id: "export" });
  await work(undefined, { worker: "worker-7" });
  await createJob({ id: "reminder", schedule: later });
  await createJob({ id: "leap-day", schedule: { cron: { lines: ["0 2 29 2 *"] } } });
  await api("JobService/TriggerJob", { tenant, id: "leap-day" });

  await tab(page, "All").click();
  await expect(rows(page)).toHaveCount(6);
  await checkPage("executions");
  await expect(page.getByRole("navigation", { name: "State" }).getByRole("link")).toHaveText(["All", "Pending", "Running", "Finished", "Failures"]);
  for (const [name, states] of Object.entries({ Pending: [/Ready/, /Retrying/, /Waiting/], Running: [/Running/], Finished: [/Dead/, /Succeeded/] })) {
    await tab(page, name).click();
    await expect(tab(page, name)).toHaveAttribute("aria-current", "page");
    await expect(rows(page)).toHaveText(states);
  }
  const expected = { Waiting: "reminder", Ready: "run now", Running: "worker-7", Retrying: "connection reset", Succeeded: "sent", Dead: MARKUP };
  for (const [name, text] of Object.entries(expected)) {
    await Promise.all([page.waitForEvent("load"), page.getByLabel("State", { exact: true }).last().selectOption(name.toLowerCase())]);
    await expect(rows(page)).toHaveText([new RegExp(name)]);
    await expect(rows(page)).toContainText(text);
  }
  await filter(page, { "Error contains": "550" });
  await expect(rows(page)).toHaveCount(1);
  await filter(page, { Before: "1h ago" });
  await expect(page.getByRole("heading", { name: "Nothing matches" })).toBeVisible();
  await filter(page, { Before: "yesterday" });
  await expect(page.getByRole("alert")).toContainText("neither a time");

  await open("executions", { label: "team=mail" });
  await expect(rows(page)).toHaveText([/bounced/, /sent/]);
  await open("executions", { job: "reminder" });
  await expect(rows(page)).toHaveText([/Waiting/]);
  await open("executions");
  await unfoldFilters(page);
  await page.getByLabel("Started by").selectOption("Run now");
  await filter(page, {});
  await expect(rows(page)).toHaveText([/Ready/]);

  await open("executions", { state: "failures", since: "1h" });
  await expect(rows(page)).toHaveText([/flaky/, /bounced/]);
  await checkPage("failures");

  await signInAs("viewer");
  for (const state of ["dead", "failures"]) {
    await open("executions", { state });
    await expect(page.getByText("Errors are hidden")).toBeVisible();
    expect(await page.content()).not.toContain("no such user");
  }
  await open("jobs");
  await expect(rows(page)).toHaveCount(6);
  await expect(page.getByRole("link", { name: "New job" })).toHaveCount(0);
});

test("the search box finds jobs, executions, prefixes and labels", async ({ page, open, api, tenant, createJob, work, signInAs, checkPage }) => {
  const other = `${tenant}-other`;
  await createJob({ id: "invoice-1", schedule: later, labels: { customer: "42" } });
  await createJob({ id: "invoice-2", schedule: later });
  await createJob({ id: "invoice", tenant: other });
  const { executionId } = await work();
  await signInAs("viewer", { tenants: [tenant, other] });

  await open("jobs");
  await search(page, ' "invoice-1" ');
  await expect(page).toHaveURL(new RegExp(`/job\\?id=invoice-1&tenant=${tenant}$`));
  await search(page, "customer=42");
  await expect(jobIDs(page)).toHaveText(["invoice-1"]);
  await search(page, "invoice");
  await expect(page.getByRole("region", { name: "Jobs in other tenants" })).toContainText(`in ${other}`);
  await expect(jobIDs(page)).toHaveText(["invoice", "invoice-1", "invoice-2"]);
  await checkPage("search");
  await search(page, MARKUP.replaceAll("=", " "));
  await expect(page.getByRole("heading", { name: "No job has this ID" })).toBeVisible();
  await search(page, `${executionId}0`);
  await expect(page.getByRole("heading", { name: "No execution has this ID" })).toBeVisible();
  await search(page, executionId);
  await expect(page).toHaveURL(new RegExp(`/execution\\?id=.*&tenant=${other}$`));

  // The job's tenant is the 21st of the others, and then the 20th.
  const fillers = Array.from({ length: 20 }, (_, i) => `${tenant}-${i}`);
  await api("JobService/CreateJob", { job: { tenant: other, id: "far", schedule: later } });
  await signInAs("viewer", { tenants: [tenant, other, ...fillers] });
  await open("search", { q: "far" });
  await expect(page.getByText("the first 20 others")).toBeVisible();
  await expect(rows(page)).toHaveCount(0);
  await signInAs("viewer", { tenants: [tenant, other, ...fillers.slice(1)] });
  await open("search", { q: "far" });
  await expect(jobIDs(page)).toHaveText(["far"]);
});

test("finished executions and jobs are listed newest first, and recurring jobs on their own", async ({ page, open, createJob, work, checkPage }) => {
  for (const id of ["a", "c", "b"]) {
    await createJob({ id, headers: { handler: id === "c" ? "invoice" : "email" } });
    await work({ succeeded: {} });
  }
  await createJob({ id: "yearly", schedule: { cron: { lines: ["0 0 1 1 *"] } } });
  const ids = page.getByRole("link", { name: /^([abc]|yearly)$/ });
  await open("executions");
  await expect(ids).toHaveText(["b", "c", "a"]);
  await filter(page, { Task: "email", Since: "1h ago" });
  await expect(ids).toHaveText(["b", "a"]);
  await checkPage("executions-newest");
  await open("executions", { handler: "invoice", order: "newest" });
  await expect(ids).toHaveText(["c"]);
  await open("executions", { before: "1h ago" });
  await expect(page.getByRole("heading", { name: "Nothing matches" })).toBeVisible();
  await open("jobs", { order: "newest" });
  await expect(ids).toHaveText(["yearly", "b", "c", "a"]);
  await page.getByRole("link", { name: "Recurring" }).click();
  await expect(ids).toHaveText(["yearly"]);
});

test("a long list begins with what is unfinished, and continues with the latest", async ({ page, open, api, tenant, createJob, work, checkPage }) => {
  await createJob({ id: "report", schedule: { cron: { lines: ["0 0 1 1 *"] } }, headers: { handler: "reports.build" } });
  const ids = [];
  for (let i = 0; i < 52; i++) {
    await api("JobService/TriggerJob", { tenant, id: "report" });
    ids.unshift((await work({ succeeded: {} })).executionId);
  }
  await api("JobService/TriggerJob", { tenant, id: "report" });
  const running = (await work()).executionId;
  const listed = async () => (await jobIDs(page).evaluateAll((links) => links.map((a) => new URL(a.href).searchParams.get("id"))));
  for (const query of [{}, { task: "reports.build" }, { job: "report" }]) {
    await open("executions", query);
    await expect(rows(page).nth(1)).toContainText(/reports\.build.*Succeeded.*\d m?s/s);
    const first = await listed();
    if (!query.job && !query.task) await checkPage("executions-long");
    await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "Next page" }).click()]);
    expect([...first, ...(await listed())]).toEqual([running, ...ids]);
  }
});
