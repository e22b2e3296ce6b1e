// The way from a failing line of a crontab to its output, as its owner takes it.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import PostalMime from "postal-mime";
import { SMTPServer } from "smtp-server";
import { expect, test as base } from "./fixtures.js";
import { binary } from "./server.js";

const test = base.extend({
  // The reader of the email has no session, and the shared server is not needed.
  storageState: { cookies: [], origins: [] },

  /** An SMTP server on loopback, with the messages that it has received. */
  // eslint-disable-next-line no-empty-pattern
  mail: async ({}, use) => {
    const messages = [];
    const server = new SMTPServer({
      disabledCommands: ["AUTH", "STARTTLS"],
      disableReverseLookup: true,
      onData(stream, session, done) {
        const to = session.envelope.rcptTo.map(({ address }) => address);
        buffer(stream)
          .then((raw) => PostalMime.parse(raw))
          .then(({ subject, text }) => (messages.push({ to, subject, text }), done()), done);
      },
    });
    server.on("error", () => {}); // killing the sender can reset a connection
    const listener = server.listen(0, "127.0.0.1");
    await once(listener, "listening");
    await use({ address: `127.0.0.1:${listener.address().port}`, messages });
    await new Promise((resolve) => server.close(resolve));
  },

  /** Runs `carillon cron` on the text of a crontab, with its embedded server. It returns a function that throws if the process has ended. */
  cron: async ({ mail }, use) => {
    const directory = await mkdtemp(join(tmpdir(), "carillon-cron-"));
    let stop;
    await use(async (text) => {
      await writeFile(join(directory, "crontab"), text, { mode: 0o600 });
      const args = ["cron", "--listen", "127.0.0.1:0", "--smtp-addr", mail.address, "crontab"];
      const child = spawn(binary, args, { cwd: directory, env: { TZ: "UTC" }, stdio: ["ignore", "ignore", "pipe"] });
      const exited = once(child, "exit");
      stop = () => (child.kill("SIGKILL"), exited);
      let log = "";
      child.stderr.on("data", (chunk) => (log += chunk));
      return () => expect(child.exitCode, log).toBeNull();
    });
    await stop?.();
    await rm(directory, { recursive: true, force: true });
  },
});

test("the email about a failing line of a crontab leads to its output", async ({ page, mail, cron }) => {
  // The shell computes the number, so that the output differs from the command, which the console shows too.
  const checkRunning = await cron('MAILTO=ada@example.org\n*/2 * * * * * * echo "the disk is $((99 + 1)) percent full"; exit 3\n');
  const output = "the disk is 100 percent full";

  // The first failure is reported at once. A slow machine may also miss runs, which is another message.
  const failure = () => (checkRunning(), mail.messages.find(({ subject }) => subject.includes("failed")));
  await expect.poll(failure, { intervals: [100] }).toBeDefined();
  const { to, text } = failure();
  expect(to).toEqual(["ada@example.org"]);
  expect(text).toContain(output);

  await page.goto(text.match(/^Console: (http:\/\/127\.0\.0\.1:\S+)/m)[1]);
  const log = page.getByRole("group", { name: "Log of attempt 1" });
  await expect(log).toBeVisible();
  await expect(log).toContainText(output);
  await expect(page.getByRole("main")).toContainText("exit status 3");
});
