// A stalled sequence, from its queue and its key to its release.
import { MARKUP, expect, findings, test } from "./fixtures.js";

test("a stalled sequence is found by its key and released in order", async ({ page, open, queue, api, createJob, work, checkPage }) => {
  const key = "account-42";
  const names = ["open", "deposit", "charge", "withdraw", "close"];
  const ids = names.map((name) => `{${key}}${name}`);
  const heading = page.getByRole("heading", { level: 1 });
  const main = page.getByRole("main");
  const jobsIn = (name) => page.getByRole("region", { name }).getByRole("rowheader");
  const failure = { failed: { error: `ledger is down ${MARKUP}`, nonRetryable: true } };
  await createJob({ id: "unrelated" });
  const unrelated = await work(failure);
  // The sequence passes its first two dead letters, and stops at the third.
  for (const [i, id] of ids.entries()) {
    await createJob({ id, sequenceKey: key, sequenceOnFailure: `SEQUENCE_ON_FAILURE_${i < 2 ? "CONTINUE" : "BLOCK"}` });
    if (i < 3) await work(failure);
  }
  await expect.poll(async () => (await api("QueueService/GetQueue", { name: queue, withCounts: true })).queue.backlog.blocked).toBe("2");

  await open("queues");
  await expect(page.getByRole("row", { name: queue })).toContainText(/Stalled sequence\s+2 blocked/);
  await open("");
  await (await findings(page)).getByRole("link", { name: queue }).click();
  await expect(heading).toContainText("Stalled sequence");
  await page.getByRole("link", { name: ids[2] }).click();
  await expect(page.getByRole("definition").filter({ hasText: `2 jobs: ${ids[3]}, ${ids[4]}` })).toBeVisible();
  await open("dead-letters");
  await expect(main).toContainText("These dead letters block 2 jobs");

  await page.getByRole("searchbox").fill(key);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Open the sequence" }).click();
  await expect(heading).toHaveText(`Sequence ${key} Stalled`);
  await expect(jobsIn("Jobs in order")).toContainText(names);
  await checkPage("sequence");

  await page.getByRole("button", { name: "Purge all" }).click();
  await expect(main).toContainText(`This releases 2 jobs: ${ids[3]}, ${ids[4]}`);
  await page.getByRole("link", { name: "Go back" }).click();
  await page.getByRole("button", { name: "Requeue all" }).click();
  await page.getByRole("button", { name: "Requeue 3 dead letters" }).click();
  await expect(heading).toHaveText(`Sequence ${key}`);
  for (const id of ids) expect((await work({ succeeded: {} })).jobId).toBe(id);

  await page.reload();
  await expect(jobsIn("Finished")).toHaveCount(ids.length);
  expect((await api("ExecutionService/GetExecution", { id: unrelated.executionId })).execution.state).toBe("EXECUTION_STATE_DEAD");
});
