// An execution's page: its attempts and values, its actions, and live refresh.
import { MARKUP, expect, test } from "./fixtures.js";

const heading = (page) => page.getByRole("heading", { level: 1 });
const attempts = (page) => page.getByRole("region", { name: "Attempts" }).locator("tbody tr");

test("an execution is retried early, requeued and completed", async ({ page, open, api, createJob, work, signInAs, checkPage }) => {
  await createJob({ id: "invoice-42", payloadJson: `{"customer":42,"items":["a","b"]}`, retry: { maxAttempts: 2, firstDelay: "3600s" } });
  const { executionId: id } = await work({ failed: { error: `timeout\n  at send (mail.js:12)\n${MARKUP}` } });
  await open("execution", { id, tenant: "" });
  await expect(heading(page)).toContainText("Retrying");
  await expect(attempts(page)).toContainText([MARKUP]);
  await expect(page.getByRole("group", { name: "Payload" })).toContainText('"customer": 42');
  await checkPage("execution-retrying");

  await page.getByRole("button", { name: "Retry now" }).click();
  await expect(heading(page)).toContainText("Ready");
  await work({ failed: { error: "mailbox is full" } });
  await page.reload();
  await expect(heading(page)).toContainText("Dead");
  await page.getByRole("button", { name: "Requeue" }).click();
  await expect(page.getByRole("main")).toContainText("requeued after attempt 2 by admin-token");

  const { leaseToken } = await work();
  await api("WorkerService/HeartbeatExecution", { id, leaseToken, progress: btoa("step 3 of 4") });
  await page.reload();
  await expect(page.getByRole("group", { name: "Progress" })).toHaveText("step 3 of 4");
  const result = Buffer.alloc(200_000, "\x89PNG\x00", "latin1");
  await api("WorkerService/CompleteExecution", { id, leaseToken, succeeded: { result: result.toString("base64") } });
  await page.reload();
  await expect(attempts(page)).toHaveText([/Succeeded/, /Failed.*mailbox is full/s, /Failed.*worker-1.*timeout/s]);
  await expect(page.locator("#result")).toContainText(/Binary, 195.3 KiB.*89 50 4e 47.*last 194.8 KiB are left out/s);
  await checkPage("execution");
  const download = await page.getByRole("link", { name: "Download: Result" }).getAttribute("href");
  expect((await (await page.request.get(new URL(download, page.url()).href)).body()).equals(result)).toBe(true);
  await page.getByRole("link", { name: "invoice-42" }).first().click();
  await expect(heading(page)).toContainText("Exhausted");

  await signInAs("viewer");
  await open("execution", { id });
  await expect(page.getByRole("main")).toContainText("do not have permission to read payloads");
  expect(await page.content()).not.toMatch(/customer|mailbox|89 50/);
  await checkPage("execution-viewer");
});

test("waiting and running executions are cancelled after a confirmation", async ({ page, open, api, tenant, createJob, work, signInAs, checkPage }) => {
  await createJob({ id: "later", schedule: { delay: "3600s" } });
  const [waiting] = (await api("ExecutionService/ListExecutions", { tenant, jobId: "later" })).executions;
  await createJob({ id: "now" });
  const running = await work();
  const askToCancel = async (id) => {
    await open("execution", { id });
    await page.locator("summary", { hasText: "Cancel" }).click();
    await page.getByLabel("Reason").fill(MARKUP);
    await page.getByRole("button", { name: "Continue" }).click();
  };

  await signInAs("viewer");
  await open("execution", { id: waiting.id });
  await expect(heading(page)).toContainText("Waiting");
  await expect(page.getByRole("main").locator(".button, button")).toHaveCount(0);

  await signInAs("operator", { readPayloads: true });
  await askToCancel(waiting.id);
  await checkPage("execution-cancel");
  await page.getByRole("button", { name: "Cancel the execution" }).click();
  await expect(heading(page)).toContainText("Cancelled");
  await expect(page.getByRole("main")).toContainText(MARKUP);

  await askToCancel(running.executionId);
  await page.getByRole("button", { name: "Cancel the execution" }).click();
  await expect(heading(page)).toContainText("Running, cancel requested");
  expect((await open("execution", { id: waiting.id.replace("later", "never") })).status()).toBe(404);
});

test("live refresh keeps the messages shown, and writes no audit records", async ({ page, open, api, tenant, createJob, work, signInAs, refresh }) => {
  await createJob({ id: "flaky", payloadText: "hello", retry: { firstDelay: "3600s" } });
  const { executionId: id } = await work({ failed: { error: "first error" } });
  const actor = `token:${await signInAs("operator", { readPayloads: true })}`;
  const reads = async () => (await api("AuditService/ListAuditRecords", { actor, category: "AUDIT_CATEGORY_PAYLOAD_READ" })).records.length;
  const retry = () => api("BacklogService/RetryExecution", { id });

  await open("execution", { id });
  let before = await reads();
  await retry();
  await work({ failed: { error: "second error" } });
  await refresh();
  await expect(attempts(page)).toHaveText([/Reload the page to see the message/, /first error/]);
  await expect(page.getByRole("group", { name: "Payload" })).toHaveText("hello");
  expect(await reads()).toBe(before);

  await open("job", { id: "flaky" });
  before = await reads();
  await api("JobService/PauseJob", { tenant, id: "flaky" });
  await refresh();
  await expect(heading(page)).toContainText("Paused");
  await expect(page.getByRole("region", { name: "Timeline" })).toContainText("second error");
  expect(await reads()).toBe(before);

  // The lists show a new failure of another job at their next refresh.
  for (const [name, query] of [["executions", { state: "retrying" }], ["jobs", {}], ["", {}]]) {
    await open(name, query);
    before = await reads();
    await createJob({ id: `new-${name}`, retry: { firstDelay: "3600s" } });
    await work({ failed: { error: "unread error" } });
    await refresh();
    await expect(page.getByRole("link", { name: `new-${name}`, exact: true }).first()).toBeVisible();
    if (name !== "jobs") await expect(page.getByRole("main")).toContainText("second error");
    expect(await reads()).toBe(before);
  }
});

test("only pages that show a payload or an error are recorded as payload reads", async ({ page, open, api, tenant, createJob, work, signInAs }) => {
  await createJob({ id: "flaky", payloadText: "hello", retry: { firstDelay: "3600s" } });
  const { executionId: id } = await work({ failed: { error: "first error" } });
  await createJob({ id: "report", payloadText: "hello", schedule: { cron: { lines: ["0 0 1 1 *"] } } });
  const actor = `token:${await signInAs("operator", { readPayloads: true })}`;
  const reads = async () => (await api("AuditService/ListAuditRecords", { actor, category: "AUDIT_CATEGORY_PAYLOAD_READ" })).records ?? [];
  const form_token = await page.locator("[name=form_token]").first().inputValue();
  await open("jobs");
  const send = async (name, params, method = "GET") => {
    const options = method === "GET" ? { params: { tenant, ...params } } : { form: { tenant, form_token, ...params } };
    expect((await page.request.fetch(new URL(name, page.url()).href, { method, maxRedirects: 0, ...options })).status(), name).toBeLessThan(400);
  };

  for (const q of [id, "report", "rep"]) await send("search", { q });
  for (const name of ["job", "job-resume", "job-backfill"]) await send(name, { id: "report" });
  for (const name of ["job-pause", "job-resume", "job-delete"]) await send(name, { id: "report" }, "POST");
  for (const name of ["execution-cancel", "execution-retry"]) await send(name, { id }, "POST");
  expect(await reads()).toEqual([]);

  // The page of a ready execution also reads its job, to say why it does not start.
  await open("execution", { id });
  await expect(page.getByRole("group", { name: "Payload" })).toHaveText("hello");
  expect(await reads()).toHaveLength(1);
  await open("job", { id: "report", view: "settings" });
  await expect(page.getByRole("group", { name: "Payload" })).toHaveText("hello");
  expect(await reads()).toHaveLength(2);
});

test("logs and long coloured output are readable to their end", async ({ page, open, api, createJob, work, signInAs, checkPage, refresh }) => {
  await createJob({ id: "report", retry: { firstDelay: "3600s" } });
  const { executionId: id, leaseToken: first } = await work();
  const failed = { error: "\x1b[31mexit status 1\x1b[0m" };
  await api("WorkerService/CompleteExecution", { id, leaseToken: first, failed, logs: [{ number: 1, level: "LOG_LEVEL_ERROR", text: MARKUP }] });
  await api("BacklogService/RetryExecution", { id });
  const { leaseToken } = await work();
  const logs = Array.from({ length: 200 }, (_, i) => ({ number: i + 1, text: `\x1b[32mrow ${i + 1}\x1b[0m ${"words ".repeat(100)}` }));
  await api("WorkerService/HeartbeatExecution", { id, leaseToken, logs });
  const log = (attempt) => page.getByRole("group", { name: `Log of attempt ${attempt}` });

  await open("execution", { id });
  await expect(log(2)).toContainText(/row 1 words.*\[\d+ lines omitted\].*row 200/s);
  await log(2).scrollIntoViewIfNeeded();
  await expect(log(2).locator(".log-time").last()).toBeInViewport();
  await refresh();
  await expect(log(2)).toContainText("row 200");

  const resultText = `${"\x1b[1;32mok\x1b[0m a line of output\n".repeat(5000)}\x1b[31mthe end\x1b[0m\n`;
  await api("WorkerService/CompleteExecution", { id, leaseToken, succeeded: { resultText } });
  await page.reload();
  await expect(page.getByRole("group", { name: "Result" })).toHaveText(/^ok a line of output.*KiB omitted.*the end\s*$/s);
  await page.getByText("Log of attempt 1").click();
  await expect(log(1)).toContainText(`ERROR ${MARKUP}`);
  expect(await page.content()).not.toContain("\x1b");
  await checkPage("execution-logs");

  await signInAs("viewer");
  await open("execution", { id });
  expect(await page.content()).not.toContain("row 200");
});
