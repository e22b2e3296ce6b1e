// What the tests share that begin with an email.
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

export const test = base.extend({
  // The reader of the email has no session.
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

  /**
   * Starts a command that sends email, in a directory with the given files. It returns a function that waits for the first message about a
   * failure, and throws if the process ends.
   */
  startSender: async ({ mail }, use) => {
    const directory = await mkdtemp(join(tmpdir(), "carillon-mail-"));
    let stop;
    await use(async ([command, ...args], files) => {
      for (const [name, text] of Object.entries(files)) await writeFile(join(directory, name), text, { mode: 0o600 });
      const options = { cwd: directory, env: { TZ: "UTC", HOME: directory }, stdio: ["ignore", "ignore", "pipe"] };
      const child = spawn(binary, [command, "--smtp-addr", mail.address, ...args], options);
      const exited = once(child, "exit");
      stop = () => (child.kill("SIGKILL"), exited);
      let log = "";
      child.stderr.on("data", (chunk) => (log += chunk));
      // A slow machine may also miss runs, which is another message.
      const failure = () => (expect(child.exitCode, log).toBeNull(), mail.messages.find(({ subject }) => subject.includes("failed")));
      return async () => (await expect.poll(failure, { intervals: [100] }).toBeDefined(), { ...failure(), log });
    });
    await stop?.();
    await rm(directory, { recursive: true, force: true });
  },
});
