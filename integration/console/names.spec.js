// Jobs are shown and found by what their creators wrote.
import { MARKUP, expect, test } from "./fixtures.js";

test("jobs are named and found by id, task, command and key", async ({ page, open, tenant, createJob, signInAs, checkPage, refresh }) => {
  const titles = page.locator("tbody th > a");
  const schedule = { delay: "86400s" };
  const commands = ["clearsessions", "send_digest --days=7", "rebuild_index"].map(
    (task) => `cd /srv/www/shop/current && ~/venv/bin/python manage.py ${task} >>/var/log/shop/cron.log 2>&1`,
  );
  for (const [i, payloadText] of commands.entries()) {
    await createJob({
      id: `web:manage-0123abc${i}`,
      queue: `cron@${tenant}`,
      schedule: { cron: { lines: ["0 0 1 1 *"] } },
      labels: { "carillon/origin": `/etc/cron.d/shop:${i + 1}` },
      contentType: "text/plain",
      payloadText,
    });
  }
  await createJob({ id: "first", sequenceKey: "+account-42", schedule });
  await createJob({ uniqueKey: "order=7", headers: { handler: `ship ${MARKUP}` }, schedule });

  await signInAs("viewer", { readPayloads: true, queues: ["*"] });
  await open("jobs");
  await refresh();
  await expect(titles).toHaveText([...commands, "first", `ship ${MARKUP}`]);
  await expect(page.getByRole("main")).not.toContainText("carillon/");
  await checkPage("jobs-named");
  for (const [q, title] of [["first", "first"], ["order=7", `ship ${MARKUP}`], ["--days=7", commands[1]], ["~/venv/bin/python manage.py re", commands[2]]]) {
    await open("search", { q });
    await expect(titles).toHaveText([title]);
  }
  await titles.click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText(commands[2]);

  await signInAs("viewer", { queues: ["*"] });
  await open("search", { q: "rebuild_index" });
  await expect(page.getByRole("heading", { name: "No job has this ID" })).toBeVisible();
  await open("search", { q: "shop:3" });
  await expect(page.getByRole("rowheader")).toHaveText([/web:manage-0123abc2\s+\/etc\/cron.d\/shop:3/]);
});

test("a workflow with a generated id is named after its steps", async ({ page, open, createJob }) => {
  await createJob({ steps: [{ name: "extract" }, { name: "load", after: ["extract"] }] });
  for (const name of ["jobs", "executions"]) {
    await open(name);
    await expect(page.getByRole("link", { name: "extract, load" }).first()).toBeVisible();
  }
});
