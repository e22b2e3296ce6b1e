import { defineConfig } from "@playwright/test";
import { existsSync } from "node:fs";

// The headless shell is faster, because it has no browser window to set up for each test.
const shell = "/usr/bin/chromium-headless-shell";
const executablePath = process.env.CHROMIUM ?? (existsSync(shell) ? shell : "/usr/bin/chromium");

export default defineConfig({
  outputDir: "results",
  reporter: "list",
  workers: 2,
  forbidOnly: true,
  // The deadlines only end a test that hangs, so they allow for a busy machine.
  timeout: 300_000,
  expect: { timeout: 60_000 },
  use: {
    actionTimeout: 60_000,
    viewport: { width: 1280, height: 800 },
    timezoneId: "America/New_York",
    // Browsers trust loopback addresses as they trust HTTPS. Names under .test behave like other plain HTTP sites.
    launchOptions: { executablePath, args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--host-resolver-rules=MAP *.test 127.0.0.1"] },
  },
});
