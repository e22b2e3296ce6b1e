// A job's page: its timeline, settings and changes, and its actions.
import { MARKUP, test as base, expect } from "./fixtures.js";
import { startServer } from "./server.js";

const NIGHTLY = { cron: { lines: ["30 2 * * *"], zone: "Europe/Berlin" } };

const test = base.extend({
  /** A server of the test's own, whose virtual clock starts three days before daylight saving time begins in Berlin. */
  virtual: async ({ page }, use) => {
    const server = await startServer({ secured: false, args: ["--virtual-clock", "2026-03-26T00:00:00Z"] });
    await use({
      call: server.call,
      open: (name, query) => page.goto(`${server.url}/console/${name}?${new URLSearchParams(query)}`),
      async advanceTo(to) {
        while (!(await server.call("ClusterService/AdvanceClock", { to })).done);
      },
      /** Completes the oldest ready execution. */
      async work(outcome) {
        const { leases } = await server.call("WorkerService/Claim", { worker: "worker-1", queues: ["default"], maxExecutions: 1, wait: "30s" });
        await server.call("WorkerService/CompleteExecution", { id: leases[0].executionId, leaseToken: leases[0].leaseToken, ...outcome });
      },
    });
    await page.goto("about:blank");
    await server.stop();
  },
});

const timelineRows = (page) => page.getByRole("region", { name: "Timeline" }).locator("tbody tr");

async function explain(page, time) {
  await page.getByLabel("What happened at").fill(time);
  await page.getByRole("button", { name: "Explain" }).click();
  await expect(page.locator("#inquiry")).toContainText(time.replace("T", " "));
  return page.locator(".inquiry");
}

test("the timeline says why a job did not run at 02:30", async ({ page, virtual, checkPage }) => {
  const schedule = { cron: { ...NIGHTLY.cron, gap: "GAP_SKIP", exclude: { dates: ["2026-03-28"] } } };
  const job = { id: "nightly-report", schedule, overlap: "OVERLAP_SKIP", retention: "2592000s", labels: { team: "billing" } };
  await virtual.call("JobService/CreateJob", { job });
  await virtual.advanceTo("2026-03-26T01:30:01Z");
  await virtual.work({ succeeded: {} });
  await virtual.advanceTo("2026-03-27T01:42:00Z");
  await virtual.work({ failed: { error: `connection refused ${MARKUP}`, nonRetryable: true } });
  await virtual.advanceTo("2026-03-31T12:00:00Z");
  await virtual.work({ succeeded: {} });
  await virtual.call("JobService/PauseJob", { id: job.id });
  await virtual.advanceTo("2026-04-03T12:00:00Z");

  await virtual.open("job", { id: job.id });
  await expect(timelineRows(page).first()).toContainText(/2026-04-03 02:30.*decided when the pause ends/s);
  await page.getByRole("link", { name: "Resume…" }).click();
  await expect(page.getByRole("main")).toContainText(/1 missed run will start.*2 runs will be skipped/s);
  await checkPage("job-resume");
  await page.getByLabel("Runs missed during the pause").selectOption("none");
  await expect(page.getByRole("main")).toContainText("3 runs will be skipped");
  await page.getByRole("button", { name: "Resume the job" }).click();
  await expect(page.getByRole("status")).toHaveText("The job is resumed.");

  await expect(timelineRows(page)).toHaveText([
    /2026-04-04 02:30.*Waiting/s,
    /2026-04-01 02:30.*to Fri 2026-04-03 02:30.*3 runs.*was paused/s,
    /2026-03-31 02:30.*overlap policy/s,
    /2026-03-30 02:30:00 \+02:00.*Succeeded/s,
    /2026-03-29.*daylight saving time/s,
    /2026-03-28 02:30.*excludes/s,
    /2026-03-27 02:30.*Dead.*12 min late.*connection refused/s,
    /2026-03-26 02:30:00 \+01:00.*2026-03-25 21:30:00.*Succeeded/s,
  ]);
  await expect(page.getByRole("region", { name: "Next runs" }).locator("tbody tr").first()).toContainText(/2026-04-04 02:30.*2026-04-03 20:30/s);
  await checkPage("job");

  await expect(await explain(page, "2026-03-29T02:30")).toContainText(/does not exist on that day.*Skipped/s);
  await expect(page.locator("tr.asked")).toContainText("daylight saving time");
  await checkPage("job-inquiry");
  await expect(await explain(page, "2026-04-02T02:30")).toContainText(/All 3 runs from.*was paused/s);
  await expect(await explain(page, "2026-03-27T14:00")).toContainText("No run is scheduled for that time");
  await expect(await explain(page, "2026-03-20T02:30")).toContainText("did not exist yet");
  await expect(await explain(page, "2026-10-25T02:30")).toContainText(/occurs twice.*(still to come|not due yet)/s);
  await virtual.open("job", { id: job.id, at: MARKUP });
  await expect(page.getByRole("alert")).toContainText("must be a date and time");
});

test("the timeline pages in both directions, and admits what is no longer kept", async ({ page, virtual }) => {
  const schedule = { every: { interval: "60s", anchor: "2026-03-26T00:00:00Z" } };
  await virtual.call("JobService/CreateJob", { job: { id: "poll", schedule, startDeadline: "30s", retention: "7200s" } });
  await virtual.advanceTo("2026-03-26T01:00:10Z");
  await virtual.open("job", { id: "poll" });
  const expectPage = async (newest, oldest) => {
    await expect(timelineRows(page).first()).toContainText(newest);
    await expect(timelineRows(page).last()).toContainText(oldest);
  };
  await expectPage("21:01:00", "20:37:00");
  await expect(timelineRows(page).nth(1)).toContainText("has not started yet");
  await expect(timelineRows(page).nth(2)).toContainText("start deadline");
  await page.getByRole("link", { name: "Older" }).click();
  await expectPage("20:36:00", "20:12:00");
  await page.getByRole("link", { name: "Older" }).click();
  await expect(timelineRows(page).first()).toContainText("20:11:00");
  await expect(page.getByRole("link", { name: "Older" })).toHaveCount(0);
  await page.getByRole("link", { name: "Newer" }).click();
  await expectPage("20:36:00", "20:12:00");
  await page.getByRole("link", { name: "Newer" }).click();
  await expectPage("21:01:00", "20:37:00");

  await virtual.call("JobService/PauseJob", { id: "poll" });
  await virtual.advanceTo("2026-03-28T00:00:00Z");
  await page.getByRole("link", { name: "Latest" }).click();
  await expectPage("2026-03-27 20:00:00", "2026-03-27 19:36:00");
  await expect(await explain(page, "2026-03-25T20:05")).toContainText("no longer kept");
});

test("a job is paused, run, resumed and deleted, and its changes are listed", async ({ page, open, api, tenant, createJob, checkPage }) => {
  await createJob({ id: "report", schedule: { cron: { lines: ["0 0 29 2 *"] } }, labels: { note: MARKUP } });
  await open("job", { id: "report" });
  await expect(page.getByRole("link", { name: "Edit" })).toHaveAttribute("href", /^job-edit\?id=report/);

  const until = `${new Date().getFullYear() + 2}-01-15`;
  await page.locator("summary", { hasText: "Pause" }).click();
  await page.getByLabel("Reason").fill(MARKUP);
  await page.getByLabel("Until").fill(`${until}T09:00`);
  await page.getByLabel("Runs missed during the pause").selectOption("all");
  await checkPage("job-pause");
  await page.getByRole("button", { name: "Pause the job" }).click();
  await expect(page.locator("#job-summary .notice")).toContainText(MARKUP);
  const { job } = await api("JobService/GetJob", { tenant, id: "report" });
  expect(job).toMatchObject({ pausedBy: "admin-token", pauseUntil: `${until}T14:00:00Z`, resumeRule: "CATCH_UP_ALL" });
  await checkPage("job-paused");

  await page.getByRole("link", { name: "Resume…" }).click();
  await page.getByRole("button", { name: "Resume the job" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Active");

  const submitted = page.waitForRequest(/job-run/);
  await page.getByRole("button", { name: "Run now" }).click();
  await expect(page.getByRole("main")).toContainText("No worker is serving queue");
  const request = await submitted;
  const again = await page.request.post(request.url(), { form: request.postDataJSON() });
  expect(again.url()).toBe(page.url());

  await open("job", { id: "report" });
  await expect(timelineRows(page).filter({ hasText: "Manual run" })).toHaveCount(1);
  await page.getByRole("link", { name: "Changes" }).click();
  await page.getByLabel("Period").selectOption("1h");
  await expect(page).toHaveURL(/since=1h/);
  await expect(page.getByRole("region", { name: "Changes" }).locator("tbody tr")).toHaveText([/Created/, /Paused\s*admin-token/, /Resumed/]);
  await checkPage("job-changes");

  await page.getByRole("button", { name: "Delete…" }).click();
  await api("JobService/UpdateJob", { tenant, id: "report", job: { priority: 9 } });
  await page.getByRole("button", { name: "Delete the job" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("It was changed in the meantime");
  await open("job", { id: "report" });
  await page.getByRole("button", { name: "Delete…" }).click();
  await checkPage("job-delete");
  await page.getByRole("button", { name: "Delete the job" }).click();
  await expect(page.getByRole("status")).toHaveText("Job report was deleted.");
  await open("job", { id: "report" });
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Deleted");
  await expect(page.getByRole("button", { name: "Run now" })).toHaveCount(0);
  expect((await open("job", { id: "no-such-job" })).status()).toBe(404);
});

test("a confirmation does not delete a newer job with the same id", async ({ page, open, api, tenant, createJob }) => {
  await createJob({ id: "report", schedule: NIGHTLY });
  await open("job", { id: "report" });
  await page.getByRole("button", { name: "Delete…" }).click();
  await expect(page.getByRole("button", { name: "Delete the job" })).toBeVisible();
  await api("JobService/DeleteJob", { tenant, id: "report" });
  await api("JobService/PutJob", { tenant, id: "report", job: { schedule: NIGHTLY } });
  await page.getByRole("button", { name: "Delete the job" }).click();
  await expect(page.getByText("Another job has been created with this id")).toBeVisible();
  expect((await api("JobService/GetJob", { tenant, id: "report" })).job.state).toBe("JOB_STATE_ACTIVE");
});

test("a backfill is counted, confirmed and cancelled", async ({ page, open, api, tenant, createJob, checkPage }) => {
  await createJob({ id: "report", schedule: NIGHTLY });
  await createJob({ id: "poll", schedule: { every: { interval: "60s", anchor: "2020-01-01T00:00:00Z" } } });
  const preview = async (from, to) => {
    await page.getByLabel("From", { exact: true }).fill(from);
    await page.getByLabel("To", { exact: true }).fill(to);
    await page.getByRole("button", { name: "Preview" }).click();
  };
  const expectCount = async (count) => {
    await expect(page.getByRole("heading", { level: 1 })).toContainText(`Backfill ${count} runs`);
    await page.getByRole("link", { name: "Go back" }).click();
  };
  await open("job-backfill", { id: "poll" });
  await preview("2024-01-01T00:00", "2024-01-01T16:39");
  await expectCount("1,000");
  await preview("2024-01-01T00:00", "2024-01-01T16:40");
  await expect(page.getByRole("alert")).toContainText("1,001 runs, and at most 1,000");
  await page.getByLabel("In parallel").check();
  await preview("2024-01-01T00:00", "2024-01-07T22:39");
  await expectCount("10,000");
  await preview("2024-01-01T00:00", "2024-01-07T22:40");
  await expect(page.getByRole("alert")).toContainText("more than 10,000 runs");
  await preview("2024-01-01T00:00", "2024-01-01T00:02");
  await page.getByRole("button", { name: "Start the backfill" }).click();
  await expect(timelineRows(page)).toHaveText([/Backfill/, /Backfill/, /Backfill/]);

  await open("job", { id: "report" });
  await page.getByRole("link", { name: "Backfill…" }).click();
  await preview("2024-03-01T00:00", "2099-01-01T00:00");
  await expect(page.getByRole("alert")).toContainText("in the future");
  await preview("2024-03-01T03:00", "2024-03-01T04:00");
  await expect(page.getByRole("alert")).toContainText("no runs in this range");
  await preview("2024-03-01T02:30", "2024-03-07T02:30");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Backfill 7 runs of report?");
  await checkPage("job-backfill-confirm");
  await page.getByRole("button", { name: "Start the backfill" }).click();
  await expect(page.getByRole("status")).toContainText("of 7 runs has started");
  const backfilled = async () => (await api("ExecutionService/ListExecutions", { tenant, jobId: "report", kind: "EXECUTION_KIND_BACKFILL" })).executions;
  await expect.poll(async () => (await backfilled())?.length).toBe(1);
  const [execution] = await backfilled();

  await page.getByRole("link", { name: "Backfill…" }).click();
  await checkPage("job-backfill");
  await page.getByRole("button", { name: `Cancel backfill ${execution.discriminator}` }).click();
  await page.getByRole("button", { name: "Cancel the backfill" }).click();
  await expect(page.getByRole("status")).toHaveText("The backfill was cancelled after it had created 1 execution.");

  await open("execution", { id: execution.id });
  await page.getByRole("button", { name: "Cancel its backfill…" }).click();
  await expect(page.getByRole("main")).toContainText(execution.discriminator);
  await open("job-backfill", { id: "report" });
  await page.getByText("Cancel a backfill by its ID").click();
  await page.getByLabel("Backfill ID").fill("unknown");
  await page.getByRole("button", { name: "Cancel it…" }).click();
  await page.getByRole("button", { name: "Cancel the backfill" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Not found");
});

test("a viewer sees a job's settings, but neither its payload nor any action", async ({ page, open, api, queue, createJob, signInAs, checkPage }) => {
  await createJob({ id: "report", schedule: NIGHTLY, payloadJson: JSON.stringify({ secret: MARKUP }), headers: { token: "secret" }, fairnessKey: MARKUP });
  await api("QueueService/CreateQueue", { queue: { name: queue, paused: true } });
  await open("job", { id: "report" });
  await expect(page.locator("#job-summary .notice")).toContainText(`Queue ${queue} is paused`);
  await page.getByRole("link", { name: "Settings and payload" }).click();
  await expect(page.getByRole("group", { name: "Payload" })).toContainText('"secret": "');
  await checkPage("job-settings");
  const download = new URL(await page.getByRole("link", { name: "Download" }).getAttribute("href"), page.url()).href;
  expect(await (await page.request.get(download)).json()).toEqual({ secret: MARKUP });

  await signInAs("viewer");
  await open("job", { id: "report", view: "settings" });
  await expect(page.getByRole("main")).toContainText(/30 2 \* \* \*.*do not have permission to read payloads/s);
  expect(await page.content()).not.toContain("secret");
  await expect(page.getByRole("main").locator(".button, button")).toHaveCount(0);
  expect((await page.request.get(download)).status()).toBe(403);
  await open("job-backfill", { id: "report" });
  await expect(page.getByRole("main").locator("form")).toHaveCount(0);
});
