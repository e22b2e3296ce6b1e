// Creating and editing jobs.
import { MARKUP, expect, test as base } from "./fixtures.js";

const test = base.extend({
  /** Returns a job as the API has it. */
  stored: ({ api, tenant }, use) => use(async (id) => (await api("JobService/GetJob", { tenant, id })).job),
});

const field = (page, label) => page.getByLabel(label, { exact: true });
const preview = (page) => page.getByRole("region", { name: "Preview" });
const base64 = (text) => Buffer.from(text, "latin1").toString("base64");
const yearly = { cron: { lines: ["0 9 1 1 *"], zone: "Europe/Berlin" } };

async function save(page, name = "Save changes") {
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name }).click()]);
}

test("the preview explains daylight saving time while a cron job is created", async ({ page, open, queue, stored, checkPage }) => {
  await open("jobs", { queue });
  await page.getByRole("link", { name: "New job" }).click();
  await expect(preview(page)).toContainText("Enter a schedule");
  await expect(field(page, "Time zone")).toHaveValue("America/New_York");
  await expect(field(page, "Interval")).toBeHidden();

  await field(page, "Cron expression").fill("30 25 * * *");
  await expect(preview(page)).toContainText("use 0 to 23");
  await field(page, "Job ID").fill("nightly");
  await field(page, "Cron expression").fill("30 2 * * *");
  await field(page, "Time zone").fill("Europe/Berlin");
  await expect(preview(page)).toContainText("At 02:30 every day, Europe/Berlin");
  await expect(preview(page).getByRole("row")).toHaveCount(6);
  await expect(preview(page)).toContainText("Your time, America/New_York");
  await expect(preview(page)).toContainText("clocks go forward from 02:00 to 03:00");
  await expect(preview(page)).toContainText("Moved from 02:30, which does not exist");
  await expect(preview(page)).toContainText("and not again");
  await checkPage("job-new");

  await field(page, "If clocks skip the time").selectOption("Skip that run");
  await field(page, "If clocks repeat the time").selectOption("Run both times");
  await expect(preview(page)).toContainText("Skipped: this time does not exist");
  await expect(preview(page)).toContainText("The second 02:30 of the day");

  await field(page, "Payload").fill('{\n  "report": 7\n}');
  await field(page, "Labels").fill("team = billing");
  await page.getByText("Overlapping and missed runs").click();
  await field(page, "If the previous run has not ended").selectOption("Skip the new run");
  await save(page, "Create job");
  await expect(page.getByText("Created the job nightly.")).toBeVisible();
  expect(await stored("nightly")).toMatchObject({
    queue,
    schedule: { cron: { lines: ["30 2 * * *"], zone: "Europe/Berlin", gap: "GAP_SKIP", repeat: "REPEAT_BOTH" } },
    payload: base64('{\n  "report": 7\n}'),
    labels: { team: "billing" },
    overlap: "OVERLAP_SKIP",
  });
});

test("the preview follows the kind of schedule, its dialect and its end", async ({ page, open }) => {
  await open("job-edit");
  await field(page, "Cron expression").fill("*/10 * * * *");
  await expect(preview(page)).toContainText("The job runs both times");
  await expect(preview(page)).toContainText("More runs are affected");
  await field(page, "Cron expression").fill("0 0 12 ? * 2");
  await page.getByText("Limits, exclusions and jitter").click();
  await field(page, "Cron syntax").selectOption("Quartz");
  await expect(preview(page)).toContainText("At 12:00 on Mondays");
  await expect(preview(page)).toContainText("No run is moved or repeated");

  await field(page, "Not before").fill("2090-01-01");
  await field(page, "Maximum runs").fill("2");
  await expect(preview(page)).toContainText("The last run is on Mon 9 Jan 2090, 12:00.");
  await expect(preview(page)).not.toContainText("Daylight saving time");

  await field(page, "At an interval").check();
  await field(page, "Interval").fill("90 minutes");
  await field(page, "Maximum runs").fill("");
  await field(page, "Maximum runs per day").fill("3");
  await expect(preview(page)).toContainText("Every 1 hour 30 minutes");
  await expect(preview(page)).toContainText("This cannot be saved");
  await expect(preview(page)).toContainText("counts elapsed time");

  await field(page, "Once").check();
  await field(page, "When").fill("2020-01-01 09:00");
  await expect(preview(page)).toContainText("This time has passed");
  await field(page, "When").fill("+2h");
  await expect(preview(page)).toContainText("Once, in 2 h");
});

test("mistakes appear beside their fields and keep what was typed", async ({ page, open, createJob, checkPage }) => {
  await createJob({ id: "taken", schedule: yearly });
  await open("job-edit");
  await field(page, "Job ID").fill("taken");
  await field(page, "Cron expression").fill("@daily");
  await field(page, "Payload").fill(`\n${MARKUP}`);
  await field(page, "Labels").fill(MARKUP.replaceAll("=", ""));
  await page.getByText("Retries and timeouts").click();
  await field(page, "Lease duration").fill("30");
  await save(page, "Create job");
  await expect(field(page, "Lease duration")).toBeVisible();
  await expect(field(page, "Lease duration")).toHaveAccessibleDescription(/has no unit/);
  await expect(field(page, "Labels")).toHaveAccessibleDescription(/Line 1 is not key=value/);

  await field(page, "Labels").fill("");
  await field(page, "Lease duration").fill("2d");
  await field(page, "Priority").fill("10");
  await field(page, "Queue").fill(MARKUP);
  await save(page, "Create job");
  for (const label of ["Lease duration", "Priority", "Queue"]) await expect(field(page, label)).toHaveAttribute("aria-invalid", "true");
  await expect(field(page, "Priority")).toHaveAccessibleDescription(/must be 0 to 9/);
  await expect(field(page, "Payload")).toHaveValue(`\n${MARKUP}`);
  await expect(field(page, "Queue")).toHaveValue(MARKUP);
  await checkPage("job-errors");

  for (const label of ["Lease duration", "Priority", "Queue"]) await field(page, label).fill("");
  await save(page, "Create job");
  await expect(field(page, "Job ID")).toHaveAccessibleDescription(/already exists/);
});

test("a form that is submitted twice takes effect once", async ({ page, open, api, tenant, stored }) => {
  const submitTwice = () =>
    page.locator("form.job-form").evaluate(async (form) => {
      const send = async () => (await fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)) })).url;
      return [await send(), await send()];
    });
  await open("job-edit");
  await field(page, "Once").check();
  await field(page, "When").fill("in 7 days");
  const created = await submitTwice();
  const { jobs } = await api("JobService/ListJobs", { tenant });
  expect(jobs).toHaveLength(1);
  expect(created[1]).toContain("/job?id=");

  await open("job-edit", { id: jobs[0].id });
  await expect(field(page, "At an interval")).toHaveCount(0);
  await field(page, "When").fill("2090-07-01 09:00");
  expect(await submitTwice()).toEqual(created);
  expect(await stored(jobs[0].id)).toMatchObject({ version: "2", schedule: { at: "2090-07-01T13:00:00Z" } });
});

test("an edit changes only what was edited", async ({ page, open, createJob, stored, checkPage }) => {
  await createJob({
    id: "full",
    schedule: { spread: "300s", cron: { ...yearly.cron, gap: "GAP_SKIP", end: "2090-01-01T00:00:00.250Z", exclude: { weekdays: "SUN" } } },
    payload: base64("\x00\xff\r\n"),
    labels: { note: `two\nlines ${MARKUP}`, old: "1" },
    headers: { Trace: " padded " },
    fairnessKey: "a\nb",
    retry: { maxAttempts: 9, jitterThousandths: 0 },
    overlap: "OVERLAP_SKIP",
  });
  const before = await stored("full");
  await open("job-edit", { id: "full" });
  await expect(field(page, "Payload format")).toHaveValue("base64");
  await checkPage("job-edit");
  await save(page);
  await expect(page.getByText("You changed nothing")).toBeVisible();

  await open("job-edit", { id: "full" });
  await field(page, "Cron expression").fill("0 10 1 1 *");
  await field(page, "Labels").fill((await field(page, "Labels").inputValue()).replace("old=1", ""));
  await field(page, "Content type").fill("image/png");
  await save(page);
  await expect(page.getByText("Saved the job full.")).toBeVisible();
  await expect(page.getByText("therefore reset")).toHaveCount(0);
  const { updateTime, nextTime, nextTimes, ...after } = await stored("full");
  before.schedule.cron.lines = ["0 10 1 1 *"];
  expect({ ...after, updateTime, nextTime, nextTimes }).toEqual({
    ...before,
    ...{ updateTime, nextTime, nextTimes },
    version: "2",
    labels: { note: before.labels.note },
    contentType: "image/png",
  });

  await open("job-edit", { id: "full" });
  await field(page, "At an interval").check();
  await field(page, "Interval").fill("7d");
  await save(page);
  expect((await stored("full")).schedule).toMatchObject({ spread: "300s", every: { interval: "604800s", end: before.schedule.cron.end } });
});

test("an edited payload keeps its line endings", async ({ page, open, createJob, stored }) => {
  for (const [id, ending] of [["lf", "\n"], ["crlf", "\r\n"]]) {
    await createJob({ id, schedule: yearly, payload: base64(`${ending}a${ending}`) });
    await open("job-edit", { id });
    await field(page, "Payload").fill(`${await field(page, "Payload").inputValue()}b\n`);
    await save(page);
    expect((await stored(id)).payload).toBe(base64(`${ending}a${ending}b${ending}`));
  }
});

test("a concurrent change is shown instead of being overwritten", async ({ page, open, api, tenant, createJob, stored, checkPage }) => {
  await createJob({ id: "shared", schedule: yearly });
  await open("job-edit", { id: "shared" });
  await field(page, "Priority").fill("8");
  await api("JobService/UpdateJob", { tenant, id: "shared", job: { priority: 2, labels: { by: MARKUP } } });
  await save(page);
  await expect(page.getByRole("alert")).toContainText(/Priority: now 2, which your value\s+replaces/);
  await expect(page.getByRole("alert")).toContainText(MARKUP);
  expect((await stored("shared")).priority).toBe(2);
  await checkPage("job-conflict");
  await save(page);
  expect(await stored("shared")).toMatchObject({ priority: 8, labels: { by: MARKUP } });

  await createJob({ id: "replaced", schedule: yearly });
  await open("job-edit", { id: "replaced" });
  await field(page, "Priority").fill("1");
  await api("JobService/DeleteJob", { tenant, id: "replaced" });
  await save(page);
  await expect(page.getByRole("alert")).toContainText("Not found");
  await expect(field(page, "Priority")).toHaveValue("1");
  await api("JobService/PutJob", { tenant, id: "replaced", job: { schedule: { every: { interval: "86400s" } } } });
  await save(page);
  await expect(page.getByRole("alert")).toContainText("was changed after you opened the form");
  expect((await stored("replaced")).priority).toBe(5);
});

test("a one-time job that has started says why it cannot be changed", async ({ page, open, createJob, work }) => {
  await createJob({ id: "started" });
  await work();
  await open("job-edit", { id: "started" });
  await expect(page.getByText("has already fallen due")).toBeVisible();
  await field(page, "Priority").fill("9");
  await save(page);
  await expect(page.getByRole("alert")).toContainText("cannot be changed");
});

test("a viewer cannot open the form, and a hidden payload survives an edit", async ({ page, open, createJob, stored, signInAs }) => {
  await createJob({ id: "secret", schedule: yearly, payload: base64("hunter2"), headers: { Key: "hunter2" } });
  await signInAs("viewer");
  for (const query of [{}, { id: "secret" }]) expect((await open("job-edit", query)).status()).toBe(403);

  await signInAs("operator");
  await open("job-edit", { id: "secret" });
  await expect(field(page, "Payload")).toHaveAccessibleDescription(/You may not read this/);
  expect(await page.content()).not.toContain("hunter2");
  await field(page, "Content type").fill("text/plain");
  await save(page);
  expect(await stored("secret")).toMatchObject({ contentType: "text/plain", payload: base64("hunter2"), headers: { Key: "hunter2" } });
});

test.describe("without JavaScript", () => {
  test.use({ javaScriptEnabled: false });

  test("a button updates the preview and saves nothing", async ({ page, open, api, tenant }) => {
    await open("job-edit");
    await field(page, "Cron expression").fill("@hourly");
    await save(page, "Update preview");
    await expect(preview(page)).toContainText("Every hour at minute 0");
    expect((await api("JobService/ListJobs", { tenant })).jobs ?? []).toEqual([]);
  });
});

test("a job is set to start at most once, and back", async ({ page, open, api, tenant, createJob }) => {
  const save = async (isSet) => {
    await open("job-edit", { id: "payout" });
    const option = page.getByLabel("Start at most once");
    if (!(await option.isVisible())) await page.getByText("Retries and timeouts").click();
    await option.setChecked(isSet);
    await page.getByRole("button", { name: "Save changes" }).click();
    await expect(page.getByRole("heading", { level: 1 })).toContainText("payout");
    await expect(page.getByRole("definition").filter({ hasText: "At most once" })).toHaveCount(Number(isSet));
    expect((await api("JobService/GetJob", { tenant, id: "payout" })).job.atMostOnce ?? false).toBe(isSet);
  };
  await createJob({ id: "payout", schedule: { delay: "86400s" } });
  await save(true);
  await save(false);
});
