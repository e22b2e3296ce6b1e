// Durable steps: the timeline of an execution's journal, and the form that sends it a signal.
import { MARKUP, expect, test as base } from "./fixtures.js";

const test = base.extend({
  /** Adds an entry to the journal of a lease, and returns it as stored. */
  record: ({ api }, use) =>
    use(async ({ executionId, leaseToken }, entry) => {
      const [result] = (await api("JournalService/RecordJournal", { items: [{ executionId, leaseToken, ...entry }] })).results;
      expect(result.error).toBeUndefined();
      return result.entry;
    }),
  /** Finds the item of the timeline that has a title. */
  item: ({ page }, use) => use((title) => page.locator(".journal > li", { has: page.locator("strong").getByText(title, { exact: true }) })),
});

const policy = { maxAttempts: 3, initialBackoff: "600s", maxBackoff: "3600s", timeout: "30s" };

test("a waiting order is approved", async ({ page, open, api, createJob, work, record, signInAs, checkPage, refresh }) => {
  const approval = { name: "approval", wait: { signals: ["approved"], timeout: "86400s" } };
  const journal = page.getByRole("region", { name: "Journal" });
  await createJob({ id: "order-42" });
  const lease = await work();
  const { executionId: id, leaseToken } = lease;
  const { position } = await record(lease, { name: "charge", run: { resultJson: `{"payment":"pay_123"}` } });
  await record(lease, { name: MARKUP, run: { resultText: MARKUP } });
  await record(lease, approval);
  await api("WorkerService/CompleteExecution", { id, leaseToken, snoozed: { awaits: ["approval"] } });

  await signInAs("viewer");
  await open("execution", { id });
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Waiting for a signal");
  await expect(journal).toContainText("The value is hidden");
  expect(await page.content()).not.toMatch(/pay_123|execution-signal/);
  expect((await open("journal-download", { id, position: position ?? 0 })).status()).toBe(403);

  const actor = `token:${await signInAs("operator", { readPayloads: true })}`;
  const reads = async () => (await api("AuditService/ListAuditRecords", { actor, category: "AUDIT_CATEGORY_PAYLOAD_READ" })).records.length;
  await open("job", { id: "order-42" });
  const before = await reads();
  await refresh();
  await expect(journal.locator(".journal > li")).toContainText(["pay_123", MARKUP, "for signal approved"]);
  expect(await reads()).toBe(before);

  await page.locator("summary", { hasText: "Send a signal" }).click();
  await expect(page.getByLabel("Signal name")).toHaveValue("approved");
  await page.getByLabel("Payload as JSON").fill(`{ "by": "Ada" }`);
  await checkPage("journal");
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await expect(journal).toContainText(`sent by ${actor}`);
  expect(atob((await record(await work(), approval)).result)).toBe(`{"by":"Ada"}`);
});

test("the timeline shows attempts, durations and errors", async ({ page, open, api, createJob, work, record, item, checkPage }) => {
  await createJob({ id: "order-43" });
  const lease = await work();
  const declined = { errorType: "GatewayError", error: "502 Bad Gateway from payments.example.com", retryAfter: "0s", policy };
  await record(lease, { name: "charge", failure: { attempt: 1, runTime: "0.21s", ...declined } });
  await record(lease, { name: "charge", run: { resultJson: `{"payment":"pay_123","cents":4999}`, runTime: "0.34s", policy } });
  await record(lease, { name: "reserve", run: { resultJson: "17", runTime: "1.5s" } });
  const unbroken = "https://carrier.example.com/" + "x".repeat(200);
  const refusal = { attempt: 1, nonRetryable: true, errorType: MARKUP, error: `no delivery: ${unbroken}`, runTime: "0.08s", policy };
  await record(lease, { name: "label-" + "y".repeat(120), failure: refusal });
  await record(lease, { name: "refund", failure: { attempt: 1, timedOut: true, error: "no response", runTime: "30s", policy } });
  await record(lease, { name: "notify", child: { queue: "nobody" } });
  await record(lease, { name: "answer", wait: { signals: ["address changed"], timeout: "86400s" } });

  // The worker still has its lease.
  await open("execution", { id: lease.executionId });
  await expect(page.locator(".explanation")).toContainText([`is waiting for the signal "address changed"`, `retries its step "refund"`]);
  await expect(item("charge")).toContainText(/Done.*with retries.*attempts: 2 of 3.*the latest attempt took 340 ms/s);
  await expect(item("charge").locator("pre")).toContainText(["Attempt 1: GatewayError: 502", "pay_123"]);
  await expect(item("reserve")).toContainText("1.5 s");
  await expect(item("label-" + "y".repeat(120))).toContainText(/Failed.*80 ms.*not retryable.*onerror.*no delivery/s);
  await expect(item("refund")).toContainText(/Retrying.*attempt 1 timed out.*backoff 10 min to 1 h, timeout 30 s/s);
  await expect(item("refund")).toContainText(/next attempt at.*no response/s);
  await expect(item("answer")).toContainText(/Pending.*for signal address changed.*times out at/s);
  await expect(page.locator(".journal > .awaited strong")).toHaveText(["refund", "notify", "answer"]);
  await expect(page.getByLabel("Signal name")).toHaveValue("address changed");
  await checkPage("journal-timeline");

  await api("WorkerService/CompleteExecution", { id: lease.executionId, leaseToken: lease.leaseToken, snoozed: { awaits: ["refund"] } });
  await page.setViewportSize({ width: 390, height: 844 });
  await page.reload();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("Retrying a step");
  await expect(item("answer")).toContainText("Not awaited");
  const clipped = await page.locator(".journal, .journal *").evaluateAll((elements) =>
    elements.filter((element) => {
      const { right, width } = element.getBoundingClientRect();
      return right > 390 || element.scrollWidth > width + 1;
    }),
  );
  expect(clipped, "the parts of the timeline that do not fit a phone's screen").toHaveLength(0);
});

test("a step's error is protected like a payload", async ({ page, open, createJob, work, record, item, signInAs, refresh }) => {
  await createJob({ id: "order-44" });
  const lease = await work();
  const fail = (attempt, error) => record(lease, { name: "charge", failure: { attempt, error, errorType: "CardDeclined", policy } });
  await fail(1, "card 4242");

  await signInAs("viewer");
  await open("execution", { id: lease.executionId });
  await expect(item("charge")).toContainText(/attempts: 1 of 3.*The error is hidden/s);
  expect(await page.content()).not.toMatch(/card 4242|CardDeclined/);

  await signInAs("viewer", { readPayloads: true });
  await open("execution", { id: lease.executionId });
  await refresh();
  await expect(item("charge")).toContainText("CardDeclined: card 4242");
  await fail(2, "card 5555");
  await refresh();
  await expect(item("charge")).toContainText(/attempts: 2 of 3.*Reload the page to see the error/s);
});

test("a cancelled order cleans up until that is skipped", async ({ page, open, api, createJob, work, record, item, checkPage }) => {
  const suspend = ({ executionId: id, leaseToken }, name) =>
    api("WorkerService/CompleteExecution", { id, leaseToken, snoozed: { awaits: [name] } });
  const heading = page.getByRole("heading", { level: 1 });
  await createJob({ id: "order-45", cleanupTimeout: "3600s" });
  let lease = await work();
  await record(lease, { name: "charge", run: { resultJson: "1", runTime: "0.3s" } });
  await record(lease, { name: "approved", wait: { signals: ["approved"] } });
  await suspend(lease, "approved");

  await open("execution", { id: lease.executionId });
  await page.locator("summary", { hasText: "Cancel" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
  await page.getByRole("button", { name: "Cancel the execution" }).click();
  await expect(page.getByText("The execution ends when its handler has cleaned up.")).toBeVisible();
  lease = await work();
  await record(lease, { name: "refund", run: { resultJson: "2", runTime: "0.2s" } });
  await record(lease, { name: "confirmation", sleep: { duration: "600s" } });
  await suspend(lease, "confirmation");

  await page.reload();
  await expect(heading).toContainText("Cleaning up");
  await expect(page.locator(".journal strong")).toHaveText(["charge", "approved", "Cancellation", "refund", "confirmation"]);
  await expect(item("approved")).toContainText("Not awaited");
  await expect(item("Cancellation")).toContainText("cleanup must end by");
  await checkPage("journal-cleanup");
  await page.getByRole("button", { name: "Skip the cleanup" }).click();
  await page.getByRole("button", { name: "Skip the cleanup" }).click();
  await expect(heading).toContainText("Cancelled");
});
