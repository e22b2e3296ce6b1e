// The way from a failing line of a crontab to its output, as its owner takes it.
import { expect } from "./fixtures.js";
import { test } from "./mail.js";

test("the email about a failing line of a crontab leads to its output", async ({ page, startSender }) => {
  // The shell computes the number, so that the output differs from the command, which the console shows too.
  const crontab = 'MAILTO=ada@example.org\n*/2 * * * * * * echo "the disk is $((99 + 1)) percent full"; exit 3\n';
  const awaitFailure = await startSender(["cron", "--listen", "127.0.0.1:0", "crontab"], { crontab });
  const output = "the disk is 100 percent full";

  const { to, text, log: cronLog } = await awaitFailure();
  expect(to).toEqual(["ada@example.org"]);
  expect(text).toContain(output);

  await page.goto(cronLog.match(/http:\S+sign-in\?owner=\w+/)[0]);
  await page.goto(text.match(/^Console: (http:\/\/127\.0\.0\.1:\S+)/m)[1]);
  const log = page.getByRole("group", { name: "Log of attempt 1" });
  await expect(log).toBeVisible();
  await expect(log).toContainText(output);
  await expect(page.getByRole("main")).toContainText("exit status 3");
});
