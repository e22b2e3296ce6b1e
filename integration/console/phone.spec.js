// Every page on a phone, with the longest names. checkPage covers the other states of a page, and the confirmations.
import { readFileSync } from "node:fs";
import { PHONE, expect, findOverflow, test, unfoldFilters } from "./fixtures.js";

const routes = readFileSync(new URL("../../console/routes.go", import.meta.url), "utf8");
const PAGES = Array.from(routes.matchAll(/"([\w-]*)":\s+\{page:/g), ([, name]) => name);
/** These respond with a file or a redirect. */
const NOT_PAGES = ["download", "journal-download", "oidc-start", "oidc-callback"];

const long = (start, length) => start.padEnd(length, "W");

test.use({ viewport: PHONE });

test("every page fits a phone, also with its menus and filters open", async ({ page, open, api, tenant, queue: shortQueue, createJob, work }) => {
  const queue = long(shortQueue, 128);
  const [id, task, key, step] = [long("job", 128), long("task", 200), long("key", 100), long("step", 64)];
  const failed = { error: long("error", 300), errorType: long("Type", 200), errorLocation: long("file", 300), nonRetryable: true };
  const from = { from: queue, worker: long("worker", 128) };
  await createJob({ queue, sequenceKey: key, headers: { handler: task } });
  const execution = await work({ failed }, from);
  await createJob({ id: "flow", queue, steps: [{ name: "list" }, { name: step, after: ["list"], forEach: "list" }] });
  await work({ succeeded: { result: btoa('["ada"]') } }, from);
  const item = await work({ succeeded: {} }, from);
  const { runId } = (await api("ExecutionService/GetExecution", { id: item.executionId })).execution;
  await createJob({ id, queue, schedule: { cron: { lines: ["0 2 * * *"], zone: "Europe/Berlin" } }, labels: { team: long("team", 200) } });
  await createJob({ id: "paused", queue, schedule: { every: { interval: "3600s" } } });
  await api("JobService/PauseJob", { tenant, id: "paused", reason: long("reason", 200) });
  const [group] = (await api("BacklogService/GroupDeadLetters", { tenant })).groups;
  await expect.poll(async () => (await api("ActivityService/GetTaskFigures", { tenant, task })).task.figures?.runs).toBe("1");

  const queries = {
    job: [{ id }, { id, view: "settings" }, { id, view: "changes" }, { id: "flow" }],
    "job-edit": [{}, { id }],
    "job-resume": [{ id: "paused" }],
    "job-backfill": [{ id }],
    executions: [{}, { state: "failures" }, { state: "failing" }],
    execution: [{ id: execution.executionId }, { id: runId }],
    "step-items": [{ id: runId, step }],
    task: [{ name: task, queue }],
    search: [{ q: "job" }],
    sequence: [{ key }],
    "dead-letter-group": [{ group: group.id }],
    ...Object.fromEntries(["queue", "queue-limits", "queue-retry"].map((name) => [name, [{ name: queue }]])),
    ...Object.fromEntries(["tenant", "tenant-limits"].map((name) => [name, [{ name: tenant }]])),
  };
  expect(PAGES).toEqual(expect.arrayContaining(["", ...Object.keys(queries), ...NOT_PAGES]));
  for (const name of PAGES.filter((name) => !NOT_PAGES.includes(name))) {
    for (const query of queries[name] ?? [{}]) {
      const where = `${name} ${Object.keys(query)}`;
      expect.soft((await open(name, query)).status(), where).toBe(200);
      await unfoldFilters(page);
      expect.soft(await page.evaluate(findOverflow), where).toEqual([]);
      for (const menu of await page.locator("main .popover > summary").all()) {
        await menu.click();
        expect.soft(await page.evaluate(findOverflow), `${where}, with a menu`).toEqual([]);
        await page.keyboard.press("Escape");
      }
    }
  }
});
