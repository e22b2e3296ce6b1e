// Durable steps: an execution's journal, and the form that sends it a signal.
import { MARKUP, expect, test } from "./fixtures.js";

test("a waiting order is approved", async ({ page, open, api, createJob, work, signInAs, checkPage, refresh }) => {
  const record = async ({ executionId, leaseToken }, entry) =>
    (await api("JournalService/RecordJournal", { items: [{ executionId, leaseToken, ...entry }] })).results[0].entry;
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
  await expect(journal.locator("tbody tr")).toContainText(["pay_123", MARKUP, "for signal approved"]);
  expect(await reads()).toBe(before);

  await page.locator("summary", { hasText: "Send a signal" }).click();
  await expect(page.getByLabel("Signal name")).toHaveValue("approved");
  await page.getByLabel("Payload as JSON").fill(`{ "by": "Ada" }`);
  await checkPage("journal");
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await expect(journal).toContainText(`sent by ${actor}`);
  expect(atob((await record(await work(), approval)).result)).toBe(`{"by":"Ada"}`);
});
